//! Services as an operator sees them: their condition, what needs attention, and the course of a request.

pub mod losses;
pub(crate) mod notes;
pub(crate) mod progress;
pub(crate) mod requests;
pub(crate) mod rgmanager;
pub(crate) mod row;
