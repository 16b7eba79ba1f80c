//! The encoding of terms and views in records.

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::record::{RecordError, blank, node_or_none};
use crate::base::limits::NODES_MAX;
use crate::base::view::Incarnations;
use crate::base::{ConfigStamp, Directives, DiskChanges, DiskSet, Incarnation, NodeSet, Term, View, ViewId};

/// A term: 16 bytes.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct TermBytes {
    counter: U64,
    incarnation: U32,
    node: u8,
    reserved: [u8; 3],
}

const _: () = assert!(size_of::<TermBytes>() == 16);

impl TermBytes {
    pub(super) fn put(&mut self, term: Term) {
        self.counter = term.counter.into();
        self.incarnation = term.incarnation.0.into();
        self.node = term.node.map_or(0, |node| node.get());
        self.reserved = [0; 3];
    }

    pub(super) fn get(&self) -> Result<Term, RecordError> {
        blank(&self.reserved)?;
        Ok(Term {
            counter: self.counter.get(),
            node: node_or_none(self.node, "term")?,
            incarnation: Incarnation(self.incarnation.get()),
        })
    }
}

/// A view: 554 bytes.
#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct ViewBytes {
    term: TermBytes,
    sequence: U64,
    members: U64,
    victims: U64,
    reregister: U64,
    forgotten: U64,
    qdisk_uuid: U128,
    /// Version and digest.
    config: [U32; 2],
    config_before: [U32; 2],
    incarnations: [U32; NODES_MAX],
    holds_qdisk: u8,
    reserved: [u8; 2],
    cleared_disks: U64,
    pending_disks: U64,
    dropped_disks: U64,
    registering: U64,
    directives: [u8; Directives::BYTES],
}

const _: () = assert!(size_of::<ViewBytes>() == 554);

impl ViewBytes {
    pub(super) fn put(&mut self, view: &View) {
        let stamp = |config: ConfigStamp| [config.version.into(), config.digest.into()];
        self.term.put(view.id.term);
        self.sequence = view.id.sequence.into();
        self.members = view.members.0.into();
        self.victims = view.victims.0.into();
        self.reregister = view.reregister.0.into();
        self.forgotten = view.forgotten.0.into();
        self.qdisk_uuid = view.qdisk_uuid.into();
        self.config = stamp(view.config);
        self.config_before = stamp(view.config_before);
        self.incarnations = view.incarnations.0.map(|incarnation| incarnation.0.into());
        self.holds_qdisk = view.holds_qdisk.into();
        self.cleared_disks = view.cleared_disks.0.into();
        self.pending_disks = view.disks.pending.0.into();
        self.dropped_disks = view.disks.dropped.0.into();
        self.registering = view.disks.registering.0.into();
        self.reserved = [0; 2];
        self.directives = view.directives.encode();
    }

    pub(super) fn get(&self) -> Result<View, RecordError> {
        blank(&self.reserved)?;
        let stamp = |[version, digest]: [U32; 2]| ConfigStamp { version: version.get(), digest: digest.get() };
        Ok(View {
            id: ViewId { term: self.term.get()?, sequence: self.sequence.get() },
            members: NodeSet(self.members.get()),
            victims: NodeSet(self.victims.get()),
            reregister: NodeSet(self.reregister.get()),
            cleared_disks: DiskSet(self.cleared_disks.get()),
            disks: DiskChanges {
                pending: DiskSet(self.pending_disks.get()),
                dropped: DiskSet(self.dropped_disks.get()),
                registering: NodeSet(self.registering.get()),
            },
            forgotten: NodeSet(self.forgotten.get()),
            incarnations: Incarnations(self.incarnations.map(|incarnation| Incarnation(incarnation.get()))),
            holds_qdisk: match self.holds_qdisk {
                0 => false,
                1 => true,
                _ => return Err(RecordError::Value("holds_qdisk")),
            },
            qdisk_uuid: self.qdisk_uuid.get(),
            config: stamp(self.config),
            config_before: stamp(self.config_before),
            directives: Directives::decode(&self.directives).ok_or(RecordError::Value("directives"))?,
        })
    }
}
