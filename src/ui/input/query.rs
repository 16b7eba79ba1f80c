//! The queries that an agent answers. [`Query`] is a line typed on a console or given as a command. [`SocketQuery`]
//! adds the queries that only the commands of this binary send.

mod rhcs;
mod socket;
mod typed;

pub use rhcs::{Field, NodeOptions, RhcsQuery, TypedName};
pub use socket::{Goal, SocketQuery, Terms};
pub use typed::{CLUSTAT, CLUSVCADM, CMAN_TOOL, Query, clustat_interval};
