//! Fuzz targets for everything in quorate that takes external input.
//!
//! Each target takes bytes and panics if a property is violated. The properties go beyond "no panic". Nothing may be
//! accepted without its tag or checksum, for another owner, or because of bytes beyond its end, and accepted data must
//! be encoded back to the same bytes. An input is used as it is, or as a script (`input`). Scripts compute valid
//! checksums and tags with code of their own, so that a check missing from the product cannot be missing here too.
//!
//! The same functions run over the saved corpus in `cargo test` (tests/corpus.rs) and under libFuzzer (`cargo xtask
//! fuzz`; fuzz/ has the entry points, in cargo-fuzz's layout).

mod config;
mod console;
mod core;
pub mod corpus;
mod driver;
mod frame;
mod image;
mod input;
mod login;
mod record;
mod reply;
pub mod seeds;
mod services;
mod signature;
mod target;
mod values;
mod words;

/// A fuzz target.
pub struct Target {
    /// The name of the target, its libFuzzer binary and its corpus directory.
    pub name: &'static str,
    /// Runs one input. Panics if a property is violated.
    pub run: fn(&[u8]),
    /// The maximum input length in bytes. Longer inputs reveal nothing new.
    pub bytes_max: usize,
}

/// All targets.
pub const TARGETS: [Target; 13] = [
    Target { name: "frame", run: frame::frame, bytes_max: 2048 },
    Target { name: "record", run: record::record, bytes_max: 2100 },
    Target { name: "image", run: image::image, bytes_max: 1024 },
    Target { name: "signature", run: signature::signature, bytes_max: 4096 },
    Target { name: "blob", run: config::blob, bytes_max: 2048 },
    Target { name: "toml", run: config::toml, bytes_max: 2048 },
    Target { name: "console", run: console::console, bytes_max: 1024 },
    Target { name: "words", run: words::words, bytes_max: 512 },
    Target { name: "reply", run: reply::reply, bytes_max: 2200 },
    Target { name: "sense", run: reply::sense, bytes_max: 600 },
    Target { name: "login", run: login::login, bytes_max: 1024 },
    Target { name: "target", run: target::target, bytes_max: 1024 },
    Target { name: "core", run: core::core, bytes_max: 4096 },
];

/// Finds a target by name.
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}

/// Runs one input on the target of this name.
///
/// # Panics
/// If there is no such target, or a property is violated.
pub fn run(name: &str, bytes: &[u8]) {
    let target = target(name).unwrap_or_else(|| panic!("there is no target `{name}`"));
    (target.run)(&bytes[..bytes.len().min(target.bytes_max)]);
}
