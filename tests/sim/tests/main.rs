//! The simulator's tests, as one program. `cargo xtask test sim` builds them with the profile `sim`, like the simulator
//! itself.

mod calm;
mod coverage;
mod directed;
mod hosts;
mod incarnations;
mod network;
mod plocks;
mod unit;
