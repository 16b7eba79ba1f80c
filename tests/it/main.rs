//! The integration tests, as one program: `cargo test --test it protocol::votes` runs those of protocol/votes.rs.
//! Separate programs would link the library fifty times.
//!
//! Three directories beside this one are programs of their own (Cargo.toml): no_heap replaces the allocator,
//! scsi_differential also runs in a VM, and scsi_layers builds in seconds without the feature `agent`.

mod agent;
mod cli;
mod config;
mod console;
mod protocol;
mod repo;
mod resources;
mod scsi;
mod support;

/// A file that is not declared would not be compiled, and nobody would notice that its tests do not run.
#[test]
fn every_file_is_compiled() {
    let entries =
        |directory: &std::path::Path| std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let directories = entries("tests/it".as_ref()).filter(|path| path.is_dir()).map(|path| (path, "mod.rs"));
    for (directory, root) in directories.chain([("tests/it".into(), "main.rs")]) {
        let modules = std::fs::read_to_string(directory.join(root)).unwrap();
        for path in entries(&directory).filter(|path| !path.ends_with(root)) {
            let is_module = path.is_dir() || path.extension() == Some("rs".as_ref());
            let declaration = format!("mod {};\n", path.file_stem().unwrap().display());
            assert!(!is_module || modules.contains(&declaration), "declare {} in {root}", path.display());
        }
    }
}
