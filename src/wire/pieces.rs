//! Carries a long message over a link that drops large frames.
//!
//! Each piece travels in a frame of its own, so it is signed and cannot be replayed. Nothing is repeated here: a
//! message that lacks a piece is lost, like any other frame.

use super::envelope::{MESSAGE_BYTES_MAX, decode};
use super::message::{Message, PIECE_BYTES, Piece};
use crate::base::Nonce;

const PIECES_MAX: usize = MESSAGE_BYTES_MAX.div_ceil(PIECE_BYTES);
const _: () = assert!(PIECES_MAX < u16::BITS as usize, "`Assembly::missing` has a bit for each piece");

/// Passes the message to `send`: in pieces, or as it is if it is no longer than a piece. The `number` must differ for
/// each message.
pub fn split(message: &Message, number: u32, send: &mut dyn FnMut(&Message)) {
    let mut buffer = [0; MESSAGE_BYTES_MAX];
    let encoded = postcard::to_slice(message, &mut buffer).unwrap_or_default();
    if encoded.len() <= PIECE_BYTES {
        return send(message);
    }
    for (index, chunk) in (0..).zip(encoded.chunks(PIECE_BYTES)) {
        let mut bytes = [0; PIECE_BYTES];
        bytes[..chunk.len()].copy_from_slice(chunk);
        send(&Message::Piece(Piece { number, total: encoded.len() as u16, index, bytes }));
    }
}

/// The pieces of one peer's latest message.
pub struct Assembly {
    /// The sender's nonce, and the number and size of the message.
    message: (Nonce, u32, u16),
    /// Bit i is set until piece i has arrived.
    missing: u16,
    bytes: [[u8; PIECE_BYTES]; PIECES_MAX],
}

impl Assembly {
    /// No piece has arrived.
    pub const EMPTY: Assembly = Assembly { message: (Nonce(0), 0, 0), missing: 0, bytes: [[0; _]; _] };

    /// Returns the message when its last missing piece arrives. A piece of another message drops those so far.
    pub fn add(&mut self, nonce: Nonce, piece: &Piece) -> Option<Message> {
        let (total, index) = (usize::from(piece.total), usize::from(piece.index));
        let count = total.div_ceil(PIECE_BYTES);
        if count > PIECES_MAX || index >= count {
            return None;
        }
        if self.message != (nonce, piece.number, piece.total) {
            self.message = (nonce, piece.number, piece.total);
            self.missing = (1 << count) - 1;
        }
        self.bytes[index] = piece.bytes;
        self.missing &= !(1 << index);
        if self.missing != 0 {
            return None;
        }
        decode(&self.bytes.as_flattened()[..total])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ConfigStamp;

    fn chunk(byte: u8) -> Message {
        Message::ConfigChunk { config: ConfigStamp::NONE, offset: 0, total: 1024, bytes: [byte; _] }
    }

    fn pieces(message: &Message, number: u32) -> Vec<Piece> {
        let mut pieces = Vec::new();
        split(message, number, &mut |sent| pieces.extend(if let Message::Piece(it) = sent { Some(*it) } else { None }));
        pieces
    }

    #[test]
    fn only_all_pieces_of_one_message_of_one_sender_make_a_message() {
        let from = |nonce, byte, number| -> Vec<_> {
            pieces(&chunk(byte), number).into_iter().map(|piece| (Nonce(nonce), piece)).collect()
        };
        let (first, second, restarted) = (from(1, 1, 1), from(1, 2, 2), from(2, 3, 1));
        let altered = |change: fn(Piece) -> Piece| first.iter().map(|(nonce, it)| (*nonce, change(*it))).collect();
        for (case, arrivals, want) in [
            ("in order", [&first[..], &second].concat(), vec![chunk(1), chunk(2)]),
            ("overtaken", [&first[5..], &first[..5]].concat(), vec![chunk(1)]),
            ("one is lost", [&first[1..], &second].concat(), vec![chunk(2)]),
            ("halves of two messages", [&first[..5], &second[5..]].concat(), vec![]),
            ("halves of two agents", [&first[..5], &restarted[5..]].concat(), vec![]),
            ("too long", altered(|piece| Piece { total: u16::MAX, ..piece }), vec![]),
            ("beyond the end", altered(|piece| Piece { index: u8::MAX, ..piece }), vec![]),
        ] {
            let mut assembly = Assembly::EMPTY;
            let got: Vec<Message> = arrivals.iter().filter_map(|(nonce, piece)| assembly.add(*nonce, piece)).collect();
            assert_eq!(got, want, "{case}");
        }
    }

    #[test]
    fn a_short_message_is_not_split() {
        assert!(pieces(&Message::Alive { pause_ms: 0 }, 1).is_empty());
    }
}
