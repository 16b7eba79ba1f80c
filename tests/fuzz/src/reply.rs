//! Replies of a target: the data of PERSISTENT RESERVE IN, status and sense data. A node resets if its key seems to be
//! missing, so a truncated reply must never be mistaken for a shorter list.

use std::assert_matches;

use quorate::base::limits::KEYS_MAX;
use quorate::scsi::sense::Sense;
use quorate::scsi::{PrCommand, PrError, PrOutcome, PrReply, outcome, reply};

use crate::input::Input;
use crate::values;

/// Decodes the bytes as the reply to each of the three commands, then with a valid length.
pub fn reply(bytes: &[u8]) {
    all(bytes);
    if let Some((head, list)) = bytes.split_first_chunk::<8>() {
        let length = (list.len() / 8 * 8) as u32;
        all(&[&head[..4], &length.to_be_bytes(), list].concat());
        all(&[&head[..4], &16u32.to_be_bytes(), list].concat());
        all(&[&8u16.to_be_bytes(), &head[2..], list].concat());
    }
}

type Read = fn(&[u8]) -> PrOutcome;

fn all(data: &[u8]) {
    let be32 = |at: usize| data.get(at..).and_then(|rest| rest.first_chunk()).map(|word| u32::from_be_bytes(*word));
    let identity = quorate::scsi::identity::reply(&data.to_vec().into_boxed_slice());
    assert_matches!(identity, Ok(PrReply::Identity { .. }) | Err(PrError::Malformed));
    for read in [reply::keys as Read, reply::reservation, reply::capabilities, reply::registrants] {
        // Copied to the heap with its exact size, so that the sanitizer detects a read beyond the end.
        let reported = read(&data.to_vec().into_boxed_slice());
        let used = match &reported {
            Ok(PrReply::Keys { generation, keys }) => {
                let list: Vec<u8> = keys.iter().flat_map(|key| key.0.to_be_bytes()).collect();
                assert_eq!((be32(0), be32(4)), (Some(*generation), Some(list.len() as u32)));
                assert_eq!(data[8..8 + list.len()], list, "the keys differ from those in the reply");
                assert!(keys.iter().all(|key| key.0 != 0));
                8 + list.len()
            }
            Ok(PrReply::Reservation { generation, held }) => {
                assert_eq!((be32(0), be32(4)), (Some(*generation), Some(if held.is_some() { 16 } else { 0 })));
                if let Some(held) = held {
                    assert_eq!(data[8..16], held.key.0.to_be_bytes());
                    assert!(data[21] == held.kind && matches!(held.kind, 1 | 3 | 5 | 6 | 7 | 8));
                }
                if held.is_some() { 24 } else { 8 }
            }
            Ok(PrReply::Registrants(all)) => {
                assert!(all.iter().all(|one| one.key.0 != 0));
                8 + be32(4).expect("it was read") as usize
            }
            Ok(PrReply::Capabilities(reported)) => {
                assert_eq!((reported.ptpl_capable, reported.ptpl_active), (data[2] & 1 == 1, data[3] & 1 == 1));
                8
            }
            Ok(PrReply::Good | PrReply::Identity { .. }) => unreachable!("the answer to another command"),
            Err(PrError::Overflow) => {
                assert!(be32(4).is_some_and(|length| length as usize > KEYS_MAX * 8));
                continue;
            }
            Err(error) => {
                assert_eq!(*error, PrError::Malformed);
                continue;
            }
        };
        // A truncated reply is invalid, and trailing bytes do not matter.
        assert_eq!(read(&data[..used - 1]), Err(PrError::Malformed));
        let (short, _) = data.split_at(data[0] as usize % used);
        assert_eq!(read(short), Err(PrError::Malformed));
        assert_eq!(read(&[&data[..used], &[0xa5; 64]].concat()), reported);
    }
}

/// Decodes a complete outcome: command, status bytes, sense data and data.
pub fn sense(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let command = values::command(&mut input);
    let likely = |byte: u8, usual: &[u8]| if byte < 0xc0 { usual[usize::from(byte) % usual.len()] } else { byte << 2 };
    let status = likely(input.u8(), &[0, 2, 8, 0x18, 0x28, 0x40]);
    let host = u16::from(likely(input.u8(), &[0, 0, 0, 0x10, 0x11, 1, 3]));
    let driver = u16::from(likely(input.u8(), &[0, 0, 8, 6]));
    let length = input.u8();
    let sense = input.bytes(length.into()).to_vec().into_boxed_slice();
    let data = input.rest().to_vec().into_boxed_slice();
    let came = outcome(&command, status, host, driver, &sense, &data);

    let path_is_well = host == 0 && matches!(driver & 0xf, 0 | 8);
    let parsed = Sense::parse(&sense);
    match &came {
        Ok(reply) => {
            let recovered = status == 2 && parsed.is_some_and(|sense| sense.key == 1 && !sense.deferred);
            assert!(path_is_well && (status == 0 || recovered), "a command without GOOD status succeeded");
            let fits = match command {
                PrCommand::ReadKeys => matches!(reply, PrReply::Keys { .. }),
                PrCommand::ReadReservation => matches!(reply, PrReply::Reservation { .. }),
                PrCommand::ReportCapabilities => matches!(reply, PrReply::Capabilities(_)),
                PrCommand::ReadFullStatus => matches!(reply, PrReply::Registrants(_)),
                _ => *reply == PrReply::Good,
            };
            assert!(fits, "the reply belongs to another command");
        }
        // These errors mean that the command was not executed, so a REGISTER may be repeated. The target returned a
        // status, so errors of the path do not matter.
        Err(PrError::ReservationConflict) => assert_eq!(status, 0x18),
        Err(PrError::Busy) => assert_matches!(status, 8 | 0x28),
        Err(PrError::UnitAttention { asc, ascq }) => refused(status, parsed, 6, *asc, *ascq),
        Err(PrError::NotReady { asc, ascq }) => refused(status, parsed, 2, *asc, *ascq),
        Err(PrError::IllegalRequest { asc, ascq }) => refused(status, parsed, 5, *asc, *ascq),
        Err(PrError::NoUnit) => {
            let ascq = parsed.map_or(0, |sense| sense.ascq);
            refused(status, parsed, 5, 0x25, ascq);
        }
        Err(PrError::Stale | PrError::Multipath | PrError::SharedHostId | PrError::Capitals) => {
            panic!("only the agent can report a command that was not sent")
        }
        Err(PrError::Overflow) => assert_matches!(command, PrCommand::ReadKeys | PrCommand::ReadFullStatus),
        Err(error @ (PrError::Transport | PrError::Malformed | PrError::Other { .. })) => {
            assert!(error.outcome_unknown());
        }
    }
    let reported = came.as_ref().map_or_else(ToString::to_string, ToString::to_string);
    assert!(!reported.contains('\n') && !command.to_string().contains('\n'));
    // Bytes beyond the reported length of the sense data are ignored.
    if let Some(known) = parsed {
        let fixed = sense[0] & 0x7f < 0x72;
        let printed = if fixed { 8 + usize::from(sense.get(7).copied().unwrap_or(0)) } else { 4 };
        if printed <= sense.len() {
            assert_eq!(Sense::parse(&[&sense[..printed], &[0xa5; 64]].concat()), Some(known));
        }
    }
}

fn refused(status: u8, parsed: Option<Sense>, key: u8, asc: u8, ascq: u8) {
    assert_eq!(status, 2);
    assert_eq!(parsed, Some(Sense { key, asc, ascq, deferred: false }));
}
