//! The shell on a serial line and on a terminal.

mod commands;
mod keys;
mod login;
mod noise;
mod password;
mod terminal;
mod transfer;
