//! Hands a configuration to an agent of 0.2.0, which takes it in pieces and knows no base. Every upgrade meets one.

use crate::api::{Client, Exit, Failure, Reply, State};
use crate::ui::input::query::{SocketQuery, Terms};

/// In hex digits, a piece must fit into one request.
const PIECE_BYTES: usize = 100;

/// Like [`Client::query_with`].
pub fn query(agent: Client<'_>, query: &SocketQuery<'_>, blob: &[u8]) -> Result<Reply, Failure> {
    for (number, piece) in blob.chunks(PIECE_BYTES).enumerate() {
        let hex: String = piece.iter().map(|byte| format!("{byte:02x}")).collect();
        let reply: Reply = agent.query(format_args!("config put {} {hex}", number * PIECE_BYTES))?;
        if reply.state != State::Done {
            return Err((Exit::Config, format!("refused: {}", reply.text)));
        }
    }
    match query {
        SocketQuery::ConfigPropose(Terms { is_off: "", .. }) => agent.query("config apply"),
        SocketQuery::ConfigPropose(Terms { is_off, .. }) => agent.query(format_args!("config apply-without {is_off}")),
        query => agent.query(query),
    }
}
