//! The integration tests, as one program. Each file in this directory is a module, so `cargo test --test it votes::`
//! runs the tests of tests/votes.rs. Separate programs would link the library thirty times.
//!
//! Two files are programs of their own (Cargo.toml): no_heap.rs replaces the allocator, and scsi_differential.rs also
//! runs in a VM. So is scsi_layers/, which builds in seconds without the feature `agent`.

mod folder;
mod lab;
mod namespace;
mod process;
mod samples;
mod scene;
mod scsi_table;
mod session;
mod table;
mod text;

mod access;
mod apply;
mod check_disk;
mod cli;
mod client;
mod config;
mod config_change;
mod config_commands;
mod config_mistakes;
mod config_services;
mod console;
mod console_keys;
mod console_noise;
mod console_password;
mod docs;
mod early;
mod first_process;
mod frames;
mod heuristics;
mod hooks;
mod layers;
mod login;
mod low_score;
mod machine;
mod mounts;
mod node;
mod plocks;
mod pr_commands;
mod priority;
mod probes;
mod proposals;
mod qdisk_commands;
mod qdisk_records;
mod qdisk_show;
mod requests;
mod resources;
mod rhcs;
mod scsi_emu;
mod scsi_golden;
mod scsi_target;
mod service_commands;
mod service_texts;
mod setup;
mod setup_plan;
mod signed;
mod standard_error;
mod summary;
mod terminal;
mod votes;

/// A file that is not declared would not be compiled, and nobody would notice that its tests do not run.
#[test]
fn every_file_of_this_folder_is_compiled() {
    let (modules, manifest) = (include_str!("main.rs"), include_str!("../Cargo.toml"));
    for entry in std::fs::read_dir("tests").unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        if let Some(name) = file.strip_suffix(".rs") {
            let declared =
                modules.contains(&format!("\nmod {name};\n")) || manifest.contains(&format!("\"tests/{file}\""));
            assert!(declared, "declare tests/{file} in tests/main.rs");
        }
    }
}
