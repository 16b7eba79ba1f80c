//! The rules decide what is allowed. They change nothing, and cannot name `policy`. Some read which peers count as
//! alive, but only to choose whom to ask, wait for, or admit. docs/internals/PROTOCOL.md has the argument why the data
//! is safe.
//!
//! Each file uses only those above it:
//!
//! | file | decides |
//! |---|---|
//! | `quorum` | whether the committed view has quorum, and who may count the quorum disk |
//! | `aborts` | when the abort of a victim's writes has ended |
//! | `disk_changes` | when a data disk may come or go |
//! | `configs` | under which configuration a node may vote |
//! | `incarnation` | the number of this boot, and that no clone has it |
//! | `register` | when a node may put its key on a disk |
//! | `reregister` | who may do that again, after a target has lost its keys |
//! | `returned_keys` | which keys may be removed without a view |
//! | `commands` | the permit for the next command to a disk |
//! | `departure` | who may have left writes behind, and when a node has left |
//! | `prospects` | whether a new view could become active |
//! | `proof` | when the victims of a view are fenced |
//! | `gate` | when a node may use the shared storage |
//! | `paxos` | what is promised, accepted and committed |
//! | `next_view` | the contents of a view |
//! | `exclusion` | when a node has to consider itself evicted |
//! | `flags` | what a node says about itself |

pub mod aborts;
pub mod commands;
pub mod configs;
pub mod departure;
pub mod disk_changes;
pub mod exclusion;
pub mod flags;
pub mod gate;
pub mod incarnation;
pub mod next_view;
pub mod paxos;
pub mod proof;
pub mod prospects;
pub mod quorum;
pub mod register;
pub mod reregister;
pub mod returned_keys;
