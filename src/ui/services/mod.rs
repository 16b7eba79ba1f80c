//! Services as an operator sees them: their condition, what needs attention, and the course of a request.

pub mod notes;
pub mod progress;
pub mod requests;
pub mod rgmanager;
pub mod row;
