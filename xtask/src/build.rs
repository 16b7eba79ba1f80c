//! The static binary.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use argh::FromArgs;
use fs_err as fs;

use crate::{paths, process};

/// The platform of the static binary.
pub const TRIPLE: &str = "x86_64-unknown-linux-gnu";

const AGENT_AND_GUEST: [&str; 4] = ["--package=quorate", "--package=quorate-guest", "--bin=quorate", "--bin=guest"];

/// The limit for the stripped static binary: 5 MiB.
pub const BINARY_BYTES_MAX: u64 = 5 << 20;

static IS_QUICK: AtomicBool = AtomicBool::new(false);

/// From now on this process builds static programs with the profile `quick`, and not as they ship.
pub fn be_quick() {
    IS_QUICK.store(true, Ordering::Relaxed);
}

/// Build the static binary and print its size.
#[derive(FromArgs)]
#[argh(subcommand, name = "build")]
pub struct Build {}

impl Build {
    /// Runs the subcommand.
    pub fn run(self) -> Result<()> {
        let binary = binary()?;
        let size = fs::metadata(&binary)?.len();
        println!("{}: {size} bytes, {:.2} MiB", binary.display(), size as f64 / f64::from(1 << 20));
        Ok(())
    }
}

/// A command of cargo's, in this workspace.
pub fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO"));
    command.current_dir(paths::workspace()).args(args);
    command
}

/// Builds the binary for agents on this machine. It is the static one wherever the C compiler finds a static C library,
/// which Debian has in libc6-dev and other distributions in a package of its own; elsewhere a dynamic one does the
/// same. The guest tool, which is their workload, is built beside it.
pub fn local() -> Result<PathBuf> {
    let library = process::output(Command::new("cc").arg("-print-file-name=libc.a")).unwrap_or_default();
    // The compiler answers with the bare name if it finds none.
    if library.starts_with(b"/") {
        return guest().and(binary());
    }
    process::run(cargo(&["build", "--quiet", "--release"]).args(AGENT_AND_GUEST))?;
    Ok(paths::target().join("release/quorate"))
}

/// Like [`local`], from the library that was compiled for the lab. That takes seconds where a release takes minutes.
pub fn unoptimised() -> Result<PathBuf> {
    // Without the lab among the packages, shared crates would get other features and be compiled again.
    process::run(cargo(&["build", "--package", "quorate-lab"]).args(AGENT_AND_GUEST))?;
    Ok(paths::target().join("debug/quorate"))
}

/// Linker options of the static binary, for lld, which rustc uses here. They pack the relocations of the
/// position-independent binary, and leave out the tables for unwinding and their index (static.ld; the linker runs in
/// the root of the workspace).
const FLAGS: &str = "-C target-feature=+crt-static -C link-arg=-Wl,--pack-dyn-relocs=relr \
                     -C link-arg=-Wl,--no-eh-frame-hdr -C link-arg=-Txtask/src/static.ld";
/// Without link-time optimisation, unused parts of std pull in the allocator and the unwinder that `drv::sys` replaces.
/// The linker keeps the first definitions, which are ours.
const QUICK_FLAG: &str = "-Clink-arg=-Wl,--allow-multiple-definition";

/// Builds the static binary and says where it is.
pub fn binary() -> Result<PathBuf> {
    static_program("quorate", "quorate")
}

/// Builds a static binary with other bytes from the same sources, for tests of an upgrade.
pub fn second_binary() -> Result<PathBuf> {
    static_program_with("second", "quorate", "quorate")
}

/// Builds a simulator, with optimisation and assertions, as a command.
pub fn simulator(name: &str) -> Result<Command> {
    process::run(&mut cargo(&["build", "--quiet", "--profile", "sim", "--package", name]))?;
    let mut command = Command::new(paths::target().join("sim").join(name));
    command.current_dir(paths::workspace());
    Ok(command)
}

/// Builds a program of the lab, as a command. It has the name of its package.
pub fn lab_program(package: &str) -> Result<Command> {
    process::run(&mut cargo(&["build", "--package", package, "--bin", package]))?;
    Ok(Command::new(paths::target().join("debug").join(package)))
}

/// Builds the guest's tool for the lab's images and says where it is.
pub fn guest() -> Result<PathBuf> {
    static_program("quorate-guest", "guest")
}

/// Builds the program that makes POSIX locks in guests and says where it is.
pub fn locker() -> Result<PathBuf> {
    static_program("quorate-guest", "locker")
}

fn static_program(package: &str, name: &str) -> Result<PathBuf> {
    static_program_with(if IS_QUICK.load(Ordering::Relaxed) { "quick" } else { "release" }, package, name)
}

fn static_program_with(profile: &str, package: &str, name: &str) -> Result<PathBuf> {
    let more = (profile == "quick").then_some(QUICK_FLAG);
    // An explicit --target keeps the flags away from build scripts and from plain `cargo test`, whose
    // artifacts lie elsewhere; the same flags in .cargo/config.toml would reach those, too.
    let args =
        ["build", "--quiet", "--locked", "--profile", profile, "--package", package, "--bin", name, "--target", TRIPLE];
    let flags: Vec<String> =
        FLAGS.split_whitespace().chain(more).map(String::from).chain(without_local_paths()?).collect();
    process::run(cargo(&args).env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f")))?;
    Ok(paths::target().join(TRIPLE).join(profile).join(name))
}

/// The options that keep the directories of downloaded crates out of the messages of panics. They name this user's home
/// and registry, so another machine would build other bytes.
fn without_local_paths() -> Result<Vec<String>> {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    // There is no such directory if the crates are vendored.
    let Some(sources) = home.map(|home| home.join("registry/src")).filter(|it| it.exists()) else { return Ok(vec![]) };
    let option = |entry: fs::DirEntry| format!("--remap-path-prefix={}=/crates", entry.path().display());
    let mut options = fs::read_dir(sources)?.map(|entry| entry.map(option)).collect::<Result<Vec<_>, _>>()?;
    options.sort();
    Ok(options)
}

/// Builds one of the package's integration tests as a static program for the lab's guests, and says where it is.
pub fn static_test(name: &str) -> Result<PathBuf> {
    let args = ["test", "--no-run", "--quiet", "--package", "quorate", "--test", name, "--target", TRIPLE];
    let mut build = cargo(&args);
    build.args(["--message-format", "json"]).env("RUSTFLAGS", "-C target-feature=+crt-static -C strip=symbols");
    let printed = process::output(&mut build)?;
    let printed = String::from_utf8_lossy(&printed);
    let built = printed.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let path = built
        .filter(|message| message["target"]["name"] == name)
        .find_map(|message| message["executable"].as_str().map(PathBuf::from));
    path.with_context(|| format!("cargo did not say where the test {name} is"))
}
