//! The model of a data disk misses each of its rules, and its target gives the same replies as the product's model.

use std::collections::HashSet;

use quorate::base::{ClusterId, Incarnation, NodeId, PrKey};
use quorate::scsi::PrCommand;
use quorate::scsi::target::{Access, Personality};
use quorate_model::data_disk::target::{Key, Nexus, Target};
use quorate_model::data_disk::{self, Command, Rule};

use crate::target::execute;

#[test]
fn counterexamples_appear_without_their_rules() {
    // A member that does not wait registers again like a coordinator, so this rule is not missed.
    let mut tried = HashSet::from([Rule::MemberWaits]);
    for case in data_disk::cases() {
        for (rule, property) in &case.needs {
            if let Err(outcome) = case.counterexample(*rule, property) {
                panic!("{} without {rule:?} does not end with \"{property}\": {outcome:?}", case.name);
            }
            tried.insert(*rule);
        }
    }
    assert_eq!(tried.len(), Rule::COUNT, "a rule has no counterexample");
}

fn real(key: Key) -> PrKey {
    PrKey::new(ClusterId(1), NodeId::from_index(key.node.into()).unwrap(), Incarnation(key.incarnation.into()))
}

/// Every command in every state that two nodes with three incarnations each can reach.
#[test]
fn the_target_with_sessions_matches_the_full_one() {
    let keys: Vec<Key> = (0..2).flat_map(|node| (1..=3).map(move |incarnation| Key { node, incarnation })).collect();
    let mut commands = vec![Command::Register, Command::Unregister, Command::Reserve];
    commands.extend(keys.iter().copied().map(Command::Preempt));
    let personalities = [Personality::Spc4, Personality::Lio, Personality::Tgt];
    for (personality, nexus) in personalities.into_iter().flat_map(|it| [(it, Nexus::Kept), (it, Nexus::Renewed)]) {
        let session = |key: Key| if nexus == Nexus::Renewed { u32::from(key.incarnation) << 16 } else { 0 };
        let nexus_of = |key: Key| u32::from(key.node) | session(key);
        let mut seen = HashSet::new();
        let mut open = vec![(personality.target(), Target::new(personality, nexus))];
        while let Some(before) = open.pop() {
            for (sender, command) in keys.iter().flat_map(|key| commands.iter().map(|command| (*key, *command))) {
                let ((mut full, mut small), key) = (before.clone(), real(sender));
                let (is_good, real_command) = match command {
                    Command::Register => {
                        small.register(sender);
                        (true, PrCommand::Register { key, aptpl: false })
                    }
                    Command::Unregister => (small.unregister(sender), PrCommand::Unregister { key, aptpl: false }),
                    Command::Reserve => (small.reserve(sender), PrCommand::Reserve { key }),
                    Command::Preempt(victim) if victim == sender => continue,
                    Command::Preempt(victim) => {
                        (small.preempt(sender, victim), PrCommand::Preempt { own: key, victim: real(victim) })
                    }
                };
                let story = format!("{command:?} of {sender:?} on {:?}", before.1);
                assert_eq!(execute(&mut full, nexus_of(sender) as usize, real_command), is_good, "{story}");
                assert_eq!(full.held().map(|held| held.key), small.holder.map(real), "{story}");
                for key in &keys {
                    assert_eq!(full.key_of(nexus_of(*key)), small.key_of(*key).map(real), "{story}");
                    assert_eq!(full.may(nexus_of(*key), Access::Write), small.may_write(*key), "{key:?}, {story}");
                }
                if seen.insert(small) {
                    open.push((full, small));
                }
            }
        }
    }
}
