//! Known deviations of real targets from SPC-4, and why the core tolerates them.

use quorate::base::PrKey;
use quorate::scsi::target::{Access, Request};
use quorate::scsi::{Held, PrCommand, PrError, is_type};

/// A request that was sent to both the target and the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask {
    /// A command about reservations.
    Pr(Request),
    /// A READ(10) or WRITE(10) of one block.
    Block(Access),
}

/// The state of the unit, as seen by an uninvolved initiator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// All keys, sorted, because their order has no meaning.
    pub keys: Vec<PrKey>,
    /// The reservation. The product refuses an answer with a type that SPC-4 does not define.
    pub held: Result<Option<Held>, PrError>,
}

/// A difference between target and model.
#[derive(Debug)]
pub enum Difference {
    /// The unit attentions that were reported before the command was executed.
    Attentions { real: Vec<(u8, u8)>, model: Vec<(u8, u8)> },
    /// The result of the command itself.
    Answer { real: Result<(), PrError>, model: Result<(), PrError> },
    /// The state after the command.
    State { real: State, model: State },
    /// How much more PRGENERATION grew on the target than in the model.
    Generation { more: i32 },
}

/// A difference with its context.
pub struct Seen {
    /// The request.
    pub ask: Ask,
    /// Whether its sender was registered.
    pub registered: bool,
    /// The state before the request.
    pub before: State,
    /// The difference.
    pub difference: Difference,
}

/// A known deviation.
pub struct Deviation {
    /// The target.
    pub target: &'static str,
    /// The name in the report.
    pub name: &'static str,
    /// The requirement of SPC-4.
    pub spc: &'static str,
    /// The behaviour of the target.
    pub does: &'static str,
    /// Why the core tolerates it, or the consequence for a cluster.
    pub core: &'static str,
    /// No cluster can run on a target that does this.
    pub unfit: bool,
    /// Whether a difference is an instance of this deviation.
    pub is: fn(&Seen) -> bool,
}

/// INVALID FIELD IN CDB.
const BAD_FIELD: Result<(), PrError> = Err(PrError::IllegalRequest { asc: 0x24, ascq: 0x00 });
const CONFLICT: Result<(), PrError> = Err(PrError::ReservationConflict);

impl Seen {
    fn answers(&self) -> Option<(Result<(), PrError>, Result<(), PrError>)> {
        match &self.difference {
            Difference::Answer { real, model } => Some((*real, *model)),
            _ => None,
        }
    }

    /// Whether the command names a reservation type that does not exist.
    fn names_no_type(&self) -> bool {
        match self.ask {
            Ask::Pr(Request::Reserve { kind, .. } | Request::Preempt { kind, .. }) => !is_type(kind),
            _ => false,
        }
    }

    fn all_registrants(&self) -> bool {
        self.before.held.is_ok_and(|held| held.is_some_and(|held| matches!(held.kind, 7 | 8)))
    }

    fn unregisters(&self) -> bool {
        matches!(
            self.ask,
            Ask::Pr(Request::Register { new: PrKey(0), .. } | Request::Pr(PrCommand::Register { key: PrKey(0), .. }))
        )
    }
}

/// All known deviations.
pub const DEVIATIONS: &[Deviation] = &[
    Deviation {
        target: "nvmet",
        name: "conflict for an invalid field",
        spc: "PREEMPT of key 0 and RELEASE with another type are invalid requests",
        does: "answers Reservation Conflict",
        core: "sends neither",
        unfit: false,
        is: |seen| {
            matches!(seen.ask, Ask::Pr(Request::Release { .. } | Request::Preempt { victim: PrKey(0), .. }))
                && seen.answers() == Some((CONFLICT, BAD_FIELD))
        },
    },
    Deviation {
        target: "nvmet",
        name: "preempt of the own key",
        spc: "other registrations with that key are removed",
        does: "removes none if the sender holds the reservation",
        core: "gives each node a key of its own",
        unfit: false,
        is: |seen| {
            matches!(seen.ask, Ask::Pr(Request::Preempt { own, victim, .. }) if own == victim)
                && matches!(seen.difference, Difference::State { .. })
        },
    },
    Deviation {
        target: "nvmet",
        name: "one holder for all registrants",
        spc: "with types 7 and 8 every registrant is the holder",
        does: "treats only the host that reserved as the holder",
        core: "uses only type 5",
        unfit: false,
        is: |seen| {
            seen.all_registrants() && matches!(seen.ask, Ask::Pr(Request::Release { .. } | Request::Reserve { .. }))
        },
    },
    Deviation {
        target: "lio",
        name: "order of checks",
        spc: "a nonexistent type is refused with 24h/00h if a reservation would be made; the order of checks is not \
            specified",
        does: "checks the type before registration and key, and in PREEMPT even if no reservation would be made",
        core: "uses only type 5",
        unfit: false,
        is: |seen| {
            seen.names_no_type() && seen.answers().is_some_and(|(real, _)| real == BAD_FIELD || real == CONFLICT)
        },
    },
    Deviation {
        target: "lio",
        name: "not ready",
        spc: "RESERVE, RELEASE and CLEAR from an unregistered I_T nexus are refused with RESERVATION CONFLICT",
        does: "answers NOT READY 08h/00h (communication failure)",
        core: "reads the keys before it repeats a RESERVE",
        unfit: false,
        is: |seen| {
            let not_ready = Err(PrError::NotReady { asc: 0x08, ascq: 0x00 });
            !seen.registered && seen.answers() == Some((not_ready, CONFLICT))
        },
    },
    Deviation {
        target: "lio",
        name: "one attention",
        spc: "each command reports one of several pending unit attentions",
        does: "reports one and drops the others",
        core: "reads keys and reservation twice a second, and does not depend on unit attentions",
        unfit: false,
        is: |seen| match &seen.difference {
            Difference::Attentions { real, model } => real.len() == 1 && model.len() > 1 && model.contains(&real[0]),
            _ => false,
        },
    },
    Deviation {
        target: "lio",
        name: "unregistering counts no generation",
        spc: "PRGENERATION counts every executed REGISTER",
        does: "does not count a REGISTER with key 0",
        core: "reads PRGENERATION only to notice a new registration during a fence on evidence",
        unfit: false,
        is: |seen| seen.unregisters() && matches!(seen.difference, Difference::Generation { more: -1 }),
    },
    Deviation {
        target: "lio",
        name: "release of another type",
        spc: "RELEASE by the holder with another type is refused with 26h/04h",
        does: "answers RESERVATION CONFLICT",
        core: "never releases",
        unfit: false,
        is: |seen| {
            let wrong_type = Err(PrError::IllegalRequest { asc: 0x26, ascq: 0x04 });
            matches!(seen.ask, Ask::Pr(Request::Release { .. })) && seen.answers() == Some((CONFLICT, wrong_type))
        },
    },
    Deviation {
        target: "lio",
        name: "release of nothing",
        spc: "RELEASE with a key other than the sender's is refused with RESERVATION CONFLICT",
        does: "answers GOOD without checking the key if there is no reservation or the sender does not hold it",
        core: "never releases",
        unfit: false,
        is: |seen| {
            matches!(seen.ask, Ask::Pr(Request::Release { .. }))
                && seen.registered
                && seen.answers() == Some((Ok(()), CONFLICT))
        },
    },
    Deviation {
        target: "tgt",
        name: "order of checks",
        spc: "a nonexistent type is refused with 24h/00h if a reservation would be made; the order of checks is not \
            specified",
        does: "checks the type of a RESERVE before the registration, and that of a PREEMPT never",
        core: "uses only type 5",
        unfit: false,
        is: |seen| {
            let is_good_or_bad = |answer| answer == BAD_FIELD || answer == Ok(());
            seen.names_no_type() && seen.answers().is_some_and(|(real, _)| is_good_or_bad(real))
        },
    },
    Deviation {
        target: "tgt",
        name: "attentions",
        spc: "2Ah/05h for an I_T nexus whose registration was preempted; 2Ah/04h for registrants that lose a shared \
            reservation",
        does: "reports 2Ah/03h instead of 05h, and 04h also for types 1 and 3, twice, or not at all when a holder \
            unregisters",
        core: "reads keys and reservation twice a second, and does not depend on unit attentions",
        unfit: false,
        is: |seen| {
            let of_reservations = |list: &[(u8, u8)]| list.iter().all(|code| matches!(code, (0x2a, 3..=5)));
            match &seen.difference {
                Difference::Attentions { real, model } => of_reservations(real) && of_reservations(model),
                _ => false,
            }
        },
    },
    Deviation {
        target: "tgt",
        name: "keys are not checked",
        spc: "RESERVE and RELEASE with a key other than the sender's are refused with RESERVATION CONFLICT",
        does: "checks only whether the sender is registered",
        core: "uses its own key, and replaces the registration of an earlier incarnation before it reserves",
        unfit: false,
        is: |seen| {
            matches!(seen.ask, Ask::Pr(Request::Reserve { .. } | Request::Release { .. }))
                && seen.registered
                && seen.answers().is_some_and(|(real, model)| real == Ok(()) && model == CONFLICT)
        },
    },
    Deviation {
        target: "tgt",
        name: "preempting key 0",
        spc: "PREEMPT of key 0 is refused with 26h/00h unless all registrants hold the reservation",
        does: "answers GOOD, or 24h/00h with some types, and removes no registration",
        core: "preempts only keys that it has read, which are never 0",
        unfit: false,
        is: |seen| {
            let of_zero = matches!(seen.ask, Ask::Pr(Request::Preempt { victim: PrKey(0), .. }));
            let refused = Err(PrError::IllegalRequest { asc: 0x26, ascq: 0x00 });
            of_zero
                && seen.answers().is_some_and(|(real, model)| model == refused && (real == Ok(()) || real == BAD_FIELD))
        },
    },
    Deviation {
        target: "tgt",
        name: "generation",
        spc: "PRGENERATION counts registrations, PREEMPT and CLEAR, but not a release",
        does: "counts twice when a holder unregisters",
        core: "displays PRGENERATION, but does not depend on it",
        unfit: false,
        is: |seen| seen.unregisters() && matches!(seen.difference, Difference::Generation { more: 1 }),
    },
    Deviation {
        target: "lio",
        name: "all registrants have one holder",
        spc: "with types 7 and 8 every registrant holds the reservation, and only PREEMPT of key 0 removes it",
        does: "remembers which registrant reserved: PREEMPT of that key takes over the reservation, and its sender \
            stays registered",
        core: "makes no such reservation, and accepts no proof on a disk that has one",
        unfit: false,
        is: |seen| {
            let preempts = matches!(seen.ask, Ask::Pr(Request::Preempt { victim, .. }) if victim.0 != 0);
            preempts && seen.all_registrants() && matches!(seen.difference, Difference::State { .. })
        },
    },
    Deviation {
        target: "tgt",
        name: "own key stays",
        spc: "PREEMPT of the sender's own key removes its registration if it does not hold the reservation",
        does: "removes other registrations with that key, but keeps the sender's",
        core: "preempts its own key only to probe for PREEMPT AND ABORT, before it is registered",
        unfit: false,
        is: |seen| {
            let own = matches!(seen.ask, Ask::Pr(Request::Preempt { own, victim, .. }) if own == victim);
            own && matches!(seen.difference, Difference::State { .. })
        },
    },
    Deviation {
        target: "tgt",
        name: "new registration with all registrants",
        spc: "a new registration does not change a reservation of type 7 or 8",
        does: "answers READ RESERVATION with a nonexistent type",
        core: "makes no such reservation, and does not accept an invalid reply as proof",
        unfit: false,
        is: |seen| match &seen.difference {
            Difference::State { real, model } => {
                seen.all_registrants() && real.keys == model.keys && real.held == Err(PrError::Malformed)
            }
            _ => false,
        },
    },
    Deviation {
        target: "istgt",
        name: "another's registration",
        spc: "REGISTER changes the sender's registration, PREEMPT removes those with the named key",
        does: "changes or removes registrations of other initiators, so READ KEYS does not list the keys that may \
            write",
        core: "cannot prove any fence, and a member whose key is missing resets",
        unfit: true,
        is: |seen| matches!(&seen.difference, Difference::State { real, model } if real.keys != model.keys),
    },
    Deviation {
        target: "istgt",
        name: "holder",
        spc: "READ RESERVATION returns key 0 for types 7 and 8; the reservation ends when its holder unregisters",
        does: "returns the key that reserved, and keeps a reservation without a holder",
        core: "does not accept a reservation as proof if its holder is not listed",
        unfit: true,
        is: |seen| matches!(&seen.difference, Difference::State { real, model } if real.keys == model.keys),
    },
    Deviation {
        target: "istgt",
        name: "keys are not checked",
        spc: "a key that is not the sender's, or not registered, is refused",
        does: "answers GOOD to RESERVE, CLEAR and PREEMPT, and refuses RELEASE with 26h/04h if the sender is not the \
            holder",
        core: "reads the keys after a PREEMPT, whatever the status was",
        unfit: false,
        is: |seen| {
            let wrong_type = Err(PrError::IllegalRequest { asc: 0x26, ascq: 0x04 });
            seen.answers().is_some_and(|(real, _)| real == Ok(()) || real == wrong_type)
        },
    },
    Deviation {
        target: "istgt",
        name: "attentions",
        spc: "2Ah/03h, 04h and 05h for the affected I_T nexuses",
        does: "omits some of them",
        core: "reads keys and reservation twice a second, and does not depend on unit attentions",
        unfit: false,
        is: |seen| match &seen.difference {
            Difference::Attentions { real, model } => real.iter().all(|code| model.contains(code)),
            _ => false,
        },
    },
    Deviation {
        target: "istgt",
        name: "generation",
        spc: "PRGENERATION counts registrations, PREEMPT and CLEAR",
        does: "counts neither CLEAR nor a REGISTER with key 0",
        core: "displays PRGENERATION, but does not depend on it",
        unfit: false,
        is: |seen| matches!(seen.difference, Difference::Generation { more: -1 }),
    },
];
