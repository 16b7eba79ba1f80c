//! Runs Kit.ps1 in real PowerShell, among the stand-ins for two hosts of Hyper-V.

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use argh::FromArgs;
use fs_err as fs;
use serde::Serialize;
use serde_json::Value;
use xtask::kit::Kit;
use xtask::paths::{self, RunDir};
use xtask::test::skips::{self, NeedsProgram};
use xtask::{apt, process};

use super::machines::Machines;

const SOURCES: &str = "tests/system/src/vm/kit/hyperv";
const POLL_EVERY: Duration = Duration::from_millis(5);

/// What the hosts are like.
#[derive(Clone, Serialize)]
pub struct Facts {
    pub has_module: bool,
    pub is_elevated: bool,
    /// The folder of the Cluster Shared Volume. Without it there is one host, and no failover cluster.
    pub volume: Option<PathBuf>,
    pub free_bytes: u64,
    pub free_memory_kib: u64,
    pub sparse_files: Vec<&'static str>,
    /// Where the stand-ins send their orders.
    socket: PathBuf,
    /// Where they keep what was made.
    registry: PathBuf,
}

pub struct Hosts {
    pub facts: Facts,
    pub machines: Machines,
    pub kit: PathBuf,
    pub volume: PathBuf,
    orders: UnixListener,
    pwsh: PathBuf,
    directory: RunDir,
}

impl Hosts {
    /// Healthy hosts, and no kit yet.
    pub fn new() -> Result<Self> {
        let found = apt::ensure_for_kits(false).and_then(|()| powershell());
        // The error of a trial reaches the suite only as text.
        found.as_ref().err().map(skips::tell).transpose()?;
        let pwsh = found?;
        let directory = RunDir::create()?;
        println!("consoles and disks: {}", directory.files().display());
        // Users' paths have blanks and brackets, and PowerShell takes the latter for wildcards.
        let (kit, volume) = (directory.file("my kit [1]"), directory.file("Volume 1"));
        fs::create_dir(&volume)?;
        let machines = Machines::new(&directory.file("machines"), &kit)?;
        let socket = machines.place().socket("orders", "sock");
        let orders = UnixListener::bind(&socket)?;
        orders.set_nonblocking(true)?;
        let facts = Facts {
            has_module: true,
            is_elevated: true,
            volume: Some(volume.clone()),
            free_bytes: 100 << 30,
            free_memory_kib: 16 << 20,
            sparse_files: Vec::new(),
            socket,
            registry: directory.file("registry.json"),
        };
        Ok(Self { facts, machines, kit, volume, orders, pwsh, directory })
    }

    /// Runs `cargo xtask kit` with these options.
    pub fn make_kit(&self, options: &[&str]) -> Result<()> {
        let folder = self.kit.to_string_lossy();
        let words = [&["--folder", &folder], options].concat();
        Kit::from_args(&["kit"], &words).map_err(|exit| anyhow::anyhow!(exit.output))?.run()
    }

    /// Fails if Kit.ps1 has syntax that is newer than Windows PowerShell.
    pub fn check_syntax(&self) -> Result<()> {
        let check = |file: PathBuf| process::output(self.pwsh().arg("-File").arg(source("Syntax.ps1")).arg(file));
        ensure!(check(source("Cmdlets.ps1")).is_err(), "the check misses the newer syntax of the stand-ins");
        check(self.kit.join("Kit.ps1")).map(drop)
    }

    /// Runs Kit.ps1, which must succeed. Returns the words that it has printed, with single blanks between them.
    pub fn run(&mut self, arguments: &str) -> Result<String> {
        let (status, said) = self.attempt(arguments)?;
        ensure!(status == Some(0), "`Kit.ps1 {arguments}` has failed: {said}");
        Ok(said)
    }

    /// The same for a call that must fail, and say all of these texts.
    pub fn refused(&mut self, arguments: &str, texts: &[&str]) -> Result<()> {
        let (status, said) = self.attempt(arguments)?;
        ensure!(status == Some(1), "`Kit.ps1 {arguments}` was not refused: {said}");
        for text in texts {
            ensure!(said.contains(text), "`Kit.ps1 {arguments}` does not say `{text}`: {said}");
        }
        Ok(())
    }

    /// Returns the exit code too.
    pub fn attempt(&mut self, arguments: &str) -> Result<(Option<i32>, String)> {
        self.type_line(&format!("& (Join-Path $env:KIT Kit.ps1) {arguments}; exit $LASTEXITCODE"))
    }

    /// Runs a line of an admin, which must succeed. Returns its words.
    pub fn as_admin(&mut self, line: &str) -> Result<String> {
        let (status, said) = self.type_line(line)?;
        ensure!(status == Some(0), "`{line}` has failed: {said}");
        Ok(said)
    }

    /// All that exists on the hosts.
    pub fn registry(&self) -> Result<Value> {
        Ok(serde_json::from_str(&fs::read_to_string(&self.facts.registry)?)?)
    }

    fn type_line(&mut self, line: &str) -> Result<(Option<i32>, String)> {
        println!("PS> {line}");
        let mut command = self.pwsh();
        command.arg("-Command").arg(format!("Import-Module $env:STAND_INS -DisableNameChecking; {line}"));
        command.env("STAND_INS", source("StandIns.psm1")).env("KIT", &self.kit);
        command.env("FACTS", serde_json::to_string(&self.facts)?).current_dir(self.directory.files());
        let (reader, writer) = std::io::pipe()?;
        let mut child = command.stdin(Stdio::null()).stderr(writer.try_clone()?).stdout(writer).spawn()?;
        // The command holds the writing end.
        drop(command);
        let shown = std::thread::spawn(move || {
            let lines = BufReader::new(reader).lines().map_while(Result::ok).inspect(|line| println!("    {line}"));
            lines.collect::<Vec<_>>().join(" ")
        });
        let status = loop {
            match self.orders.accept() {
                Ok((stream, _)) => self.serve(stream)?,
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(POLL_EVERY),
                Err(error) => bail!(error),
            }
            if let Some(status) = child.try_wait()? {
                break status;
            }
        };
        let said = shown.join().expect("the thread does not panic");
        Ok((status.code(), said.split_whitespace().collect::<Vec<_>>().join(" ")))
    }

    fn serve(&mut self, mut stream: UnixStream) -> Result<()> {
        let mut line = String::new();
        BufReader::new(&stream).read_line(&mut line)?;
        let order = serde_json::from_str(&line).map_err(anyhow::Error::from);
        let answer = order.and_then(|order| self.machines.obey(order)).map_err(|error| format!("{error:#}"));
        Ok(writeln!(stream, "{}", serde_json::to_string(&answer)?)?)
    }

    fn pwsh(&self) -> Command {
        let mut command = Command::new(&self.pwsh);
        command.args(["-NoProfile", "-NonInteractive"]).env("NO_COLOR", "1");
        command.env("POWERSHELL_TELEMETRY_OPTOUT", "1").env("POWERSHELL_UPDATECHECK", "Off");
        // Without this, .NET needs the library ICU.
        command.env("DOTNET_SYSTEM_GLOBALIZATION_INVARIANT", "1");
        command
    }
}

fn source(name: &str) -> PathBuf {
    paths::workspace().join(SOURCES).join(name)
}

/// Debian has no PowerShell, but conda-forge has.
fn powershell() -> Result<PathBuf> {
    if let Some(found) = on_path("pwsh") {
        return Ok(found);
    }
    let prefix = paths::cache()?.join("powershell");
    let installed = prefix.join("bin/pwsh");
    if !installed.exists() {
        let Some(micromamba) = on_path("micromamba") else {
            bail!(NeedsProgram("PowerShell 7 (pwsh), or micromamba to install it".into()));
        };
        install(&micromamba, &prefix)?;
    }
    Ok(installed)
}

fn install(micromamba: &Path, prefix: &Path) -> Result<()> {
    let mut command = Command::new(micromamba);
    process::run(command.args(["create", "-y", "-p"]).arg(prefix).args(["-c", "conda-forge", "powershell"]))
}

fn on_path(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH")?).map(|folder| folder.join(program)).find(|file| file.is_file())
}
