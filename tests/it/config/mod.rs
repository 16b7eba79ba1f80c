//! Reading, checking and changing configurations.

mod change;
mod commands;
mod mistakes;
mod schema;
mod services;
