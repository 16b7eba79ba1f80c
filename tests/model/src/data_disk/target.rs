//! The reservations of one data disk, with sessions and LIO's right to write. A test compares them with
//! `quorate::scsi::Target`.

use std::fmt;

use quorate::scsi::target::Personality;

/// An incarnation of a node, and so its key. Incarnations count from 1 to 3.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Key {
    /// The index of the node.
    pub node: u8,
    /// The incarnation.
    pub incarnation: u8,
}

impl Key {
    /// Is this an earlier incarnation of the other one's node?
    pub fn is_earlier_than(self, other: Key) -> bool {
        self.node == other.node && self.incarnation < other.incarnation
    }

    fn bit(self) -> u16 {
        1 << (4 * self.node + self.incarnation)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node + 1, self.incarnation)
    }
}

/// A set of incarnations.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Keys(u16);

impl Keys {
    /// The empty set.
    pub const NONE: Keys = Keys(0);

    /// Is this incarnation in the set?
    pub fn contains(self, key: Key) -> bool {
        self.0 & key.bit() != 0
    }

    /// Adds an incarnation.
    pub fn insert(&mut self, key: Key) {
        self.0 |= key.bit();
    }

    /// Removes an incarnation.
    pub fn remove(&mut self, key: Key) {
        self.0 &= !key.bit();
    }

    /// The incarnations of both sets.
    #[must_use]
    pub fn union(self, other: Keys) -> Keys {
        Keys(self.0 | other.0)
    }

    /// The incarnations that are in both sets.
    #[must_use]
    pub fn intersection(self, other: Keys) -> Keys {
        Keys(self.0 & other.0)
    }

    /// The incarnations that are not in the other set.
    #[must_use]
    pub fn without(self, other: Keys) -> Keys {
        Keys(self.0 & !other.0)
    }

    /// The incarnations, by node and then by number.
    pub fn iter(mut self) -> impl Iterator<Item = Key> {
        std::iter::from_fn(move || {
            let at = self.0.lowest_one()? as u8;
            self.0 &= self.0 - 1;
            Some(Key { node: at / 4, incarnation: at % 4 })
        })
    }
}

impl FromIterator<Key> for Keys {
    fn from_iter<I: IntoIterator<Item = Key>>(keys: I) -> Keys {
        Keys(keys.into_iter().fold(0, |bits, key| bits | key.bit()))
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The I_T nexus with which a machine comes back from a reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Nexus {
    /// It keeps its nexus, as with open-iscsi or Fibre Channel. Its REGISTER replaces the earlier key.
    Kept,
    /// A new one, as with QEMU's initiator. The earlier key stays.
    Renewed,
}

/// A logical unit. A command is sent by an incarnation and names that one's key. False is a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Target {
    /// The platform: `Spc4`, `Lio` or `Tgt`.
    pub personality: Personality,
    /// The behaviour of all initiators.
    pub nexus: Nexus,
    /// The registered keys.
    pub keys: Keys,
    /// The key that holds the reservation.
    pub holder: Option<Key>,
    /// LIO's right to write, one bit for each initiator name.
    access: u8,
}

impl Target {
    /// A target without registrations.
    pub fn new(personality: Personality, nexus: Nexus) -> Target {
        Target { personality, nexus, keys: Keys::NONE, holder: None, access: 0 }
    }

    /// Is this LIO?
    pub fn is_lio(&self) -> bool {
        self.personality == Personality::Lio
    }

    /// Do these incarnations use the same nexus?
    pub fn share_nexus(&self, one: Key, other: Key) -> bool {
        one == other || (one.node == other.node && self.nexus == Nexus::Kept)
    }

    /// The key that is registered to the sender's nexus.
    pub fn key_of(&self, sender: Key) -> Option<Key> {
        self.keys.iter().find(|key| self.share_nexus(*key, sender))
    }

    /// Does the target accept a write?
    pub fn may_write(&self, sender: Key) -> bool {
        match self.holder {
            None => true,
            Some(_) if !self.is_lio() => self.key_of(sender).is_some(),
            Some(holder) if holder.node == sender.node => self.share_nexus(holder, sender),
            Some(_) => self.access & 1 << sender.node != 0,
        }
    }

    /// REGISTER AND IGNORE EXISTING KEY.
    pub fn register(&mut self, sender: Key) {
        match self.key_of(sender) {
            Some(old) => {
                self.keys.remove(old);
                self.holder = self.holder.map(|holder| if holder == old { sender } else { holder });
            }
            None => self.access |= u8::from(self.is_lio()) << sender.node,
        }
        self.keys.insert(sender);
    }

    /// REGISTER with the new key 0.
    pub fn unregister(&mut self, sender: Key) -> bool {
        self.remove(sender, None)
    }

    /// RESERVE, type 5.
    pub fn reserve(&mut self, sender: Key) -> bool {
        self.keys.contains(sender) && *self.holder.get_or_insert(sender) == sender
    }

    /// PREEMPT of another key.
    pub fn preempt(&mut self, sender: Key, victim: Key) -> bool {
        self.keys.contains(sender) && self.may_write(sender) && self.remove(victim, Some(sender))
    }

    /// Removes a key. Its reservation goes to `heir`.
    fn remove(&mut self, key: Key, heir: Option<Key>) -> bool {
        if !self.keys.contains(key) {
            return false;
        }
        self.keys.remove(key);
        self.access &= !(1 << key.node);
        if self.holder == Some(key) {
            self.holder = heir;
        }
        true
    }
}
