//! A virtual machine under QEMU.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use serde_json::{Value, json};
use xtask::apt;
use xtask::board::{Board, Firmware};
use xtask::image::kernel::Kernel;
use xtask::paths::RunDir;
use xtask::process::{self, Process};
pub use xtask::qemu::Accelerator;
use xtask::qemu::machine;
use xtask::qemu::qmp::Qmp;

use super::console::{self, Console};
use super::distro::Installed;
use super::switch;
use crate::machines::BOOT_WITHIN;
use crate::wait;

/// The timeout for a new QEMU to open its monitor.
const MONITOR_WITHIN: Duration = Duration::from_secs(30);

/// A VM, running or not. Dropping it kills it.
pub struct Vm {
    name: String,
    arguments: Vec<String>,
    log: PathBuf,
    monitor: PathBuf,
    console: Console,
    process: Mutex<Option<Process>>,
    qmp: Mutex<Option<Qmp>>,
    /// The position in the console's log up to which waits have read.
    cursor: Mutex<u64>,
}

impl Vm {
    /// Describes a VM of the board that boots `initrd`, without disks or network.
    pub fn describe(
        name: &str,
        board: &Board,
        kernel: &Kernel,
        initrd: &Path,
        args: &[String],
        accelerator: Accelerator,
        run: &RunDir,
    ) -> Self {
        let mut vm = Self::bare(name, board, accelerator, run);
        vm.add(&["-kernel", &kernel.vmlinux.display().to_string()]);
        vm.add(&["-initrd", &initrd.display().to_string()]);
        // They protect nothing here, and cost seconds under emulation.
        let args = [&["mitigations=off".into()], args].concat();
        vm.add(&["-append", &board.command_line(&args)]);
        vm
    }

    /// Describes a VM of the board whose firmware boots a disk image of this format. Several VMs can share the image,
    /// which is never written.
    pub fn describe_installed(
        name: &str,
        board: &Board,
        firmware: &Firmware,
        disk: (&Path, &str),
        accelerator: Accelerator,
        run: &RunDir,
    ) -> Result<Self> {
        let package = apt::unpack(&firmware.package, &[&firmware.package])?;
        // The firmware variables belong to the machine and persist between boots.
        let variables = run.file(&format!("{name}.variables"));
        fs::copy(package.join(&firmware.variables), &variables)?;
        let mut vm = Self::bare(name, board, accelerator, run);
        let flash = "if=pflash,format=raw";
        vm.add(&["-drive", &format!("{flash},readonly=on,file={}", package.join(&firmware.code).display())]);
        vm.add(&["-drive", &format!("{flash},file={}", variables.display())]);
        let (path, format) = disk;
        vm.add(&["-drive", &format!("if=none,id=boot,readonly=on,format={format},file={}", path.display())]);
        vm.add(&["-device", &format!("{},drive=boot,bootindex=0", firmware.disk)]);
        Ok(vm)
    }

    /// Describes a VM of the board that boots an installed system, with an overlay of its own on the system's disk.
    pub fn describe_system(
        name: &str,
        board: &Board,
        system: &Installed,
        args: &[String],
        accelerator: Accelerator,
        run: &RunDir,
    ) -> Result<Self> {
        let layer = run.file(&format!("{name}.qcow2"));
        let mut create = Command::new("qemu-img");
        create.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]).arg(&system.root).arg(&layer);
        process::run(&mut create)?;
        let mut vm = Self::bare(name, board, accelerator, run);
        vm.add(&["-kernel", &system.kernel.display().to_string()]);
        if let Some(initrd) = &system.initrd {
            vm.add(&["-initrd", &initrd.display().to_string(), "-append", &board.command_line(args)]);
        }
        vm.add(&["-drive", &format!("if=none,id=root,format=qcow2,file={}", layer.display())]);
        vm.add(&["-device", "virtio-blk-pci,drive=root,bootindex=1"]);
        Ok(vm)
    }

    /// A VM of the board without anything to boot.
    fn bare(name: &str, board: &Board, accelerator: Accelerator, run: &RunDir) -> Self {
        let monitor = run.socket(&format!("{name}.qmp"));
        let console = Console::new(run.file(&format!("{name}.input")), run.file(&format!("{name}.console")));
        let mut vm = Self {
            name: name.into(),
            arguments: Vec::new(),
            log: run.file(&format!("{name}.qemu")),
            monitor,
            console,
            process: Mutex::default(),
            qmp: Mutex::default(),
            cursor: Mutex::default(),
        };
        vm.arguments = machine(name, board, accelerator);
        vm.add(&["-qmp", &format!("unix:{},server=on,wait=off", vm.monitor.display())]);
        // signal=off: a typed Ctrl-C goes to the guest.
        vm.add(&["-chardev", "stdio,id=console,signal=off", "-serial", "chardev:console"]);
        vm
    }

    /// Adds arguments to QEMU's command line.
    pub fn add(&mut self, arguments: &[&str]) {
        self.arguments.extend(arguments.iter().map(|&argument| argument.to_owned()));
    }

    /// Adds words to the command line of a kernel that QEMU starts itself.
    pub fn add_kernel_args(&mut self, args: &str) {
        if let Some(line) = self.arguments.iter_mut().skip_while(|argument| *argument != "-append").nth(1) {
            *line = format!("{line} {args}");
        }
    }

    /// Adds the node's network interface, connected to the switch.
    pub fn add_switched_nic(&mut self, board: &Board, node: u8, run: &RunDir) {
        self.add(&["-netdev", &switch::backend(run, node)]);
        if let Some(device) = &board.network.device {
            self.add(&["-device", &format!("{device},netdev=wire,id=nic,mac={}", switch::mac(node))]);
        }
    }

    /// Like [`Vm::add_switched_nic`], with a second card behind the same port, for a bond. The guest calls that one
    /// enp0s17.
    pub fn add_switched_pair(&mut self, board: &Board, node: u8, run: &RunDir) {
        self.add(&["-netdev", &switch::backend(run, node), "-netdev", "hubport,id=uplink,hubid=0,netdev=wire"]);
        let Some(device) = &board.network.device else { return };
        for (id, mac) in [("nic", switch::mac(node)), ("spare", format!("52:54:00:00:01:{node:02x},addr=0x11"))] {
            self.add(&["-netdev", &format!("hubport,id=to-{id},hubid=0")]);
            self.add(&["-device", &format!("{device},netdev=to-{id},id={id},mac={mac}")]);
        }
    }

    /// Adds a second serial port, ttyS1 in the guest, connected to a socket.
    pub fn add_line(&mut self, socket: &Path) {
        self.add(&["-chardev", &format!("socket,id=line,path={},server=on,wait=off", socket.display())]);
        self.add(&["-serial", "chardev:line"]);
    }

    /// Starts QEMU. Call it from a thread that lives as long as the VM should; see [`Process`].
    pub fn boot(&self) -> Result<()> {
        self.start(&[])
    }

    /// Writes the memory and the devices of a paused VM to this directory, but not its disks.
    pub fn save(&self, saved: &Path) -> Result<()> {
        self.qmp("migrate-set-parameters", json!({ "max-bandwidth": u32::MAX }))?;
        self.qmp("migrate", json!({ "uri": format!("exec:cat >{}", self.state_in(saved)) }))?;
        wait::until(&format!("{} to be saved", self.name), BOOT_WITHIN, || {
            let progress = self.qmp("query-migrate", Value::Null)?;
            ensure!(progress["status"] != "failed", "cannot save {}: {progress}", self.name);
            Ok((progress["status"] == "completed").then_some(()))
        })
    }

    /// Like [`Vm::boot`], from the state that [`Vm::save`] has written. The VM is paused afterwards.
    pub fn restore(&self, saved: &Path) -> Result<()> {
        self.start(&["-S", "-incoming", &format!("exec:cat {}", self.state_in(saved))])?;
        wait::until(&format!("{} to be restored", self.name), BOOT_WITHIN, || {
            Ok((self.qmp("query-status", Value::Null)?["status"] == "paused").then_some(()))
        })
    }

    /// The file of its saved state, as a word for a shell.
    fn state_in(&self, saved: &Path) -> String {
        process::quote(&saved.join(&self.name).with_added_extension("state").to_string_lossy())
    }

    fn start(&self, more: &[&str]) -> Result<()> {
        let mut process = lock(&self.process);
        if process.is_some() {
            bail!("{} is already running", self.name);
        }
        *lock(&self.cursor) = self.console.length();
        let mut command = Command::new("qemu-system-x86_64");
        command.args(&self.arguments).args(more);
        let (input, output) = self.console.open()?;
        *process = Some(Process::start_with(&self.name, &command, &self.log, input.into(), output.into())?);
        Ok(())
    }

    /// Kills QEMU, like a power failure.
    pub fn kill(&self) {
        *lock(&self.qmp) = None;
        *lock(&self.process) = None;
    }

    /// Executes a command of QEMU's monitor.
    pub fn qmp(&self, command: &str, arguments: Value) -> Result<Value> {
        self.check_on()?;
        let mut qmp = lock(&self.qmp);
        if qmp.is_none() {
            let connected = wait::until("QEMU's monitor", MONITOR_WITHIN, || {
                self.check_on()?;
                Ok(Qmp::connect(&self.monitor).ok())
            })?;
            *qmp = Some(connected);
        }
        let connection = qmp.as_mut().context("connected above")?;
        let answer = connection.execute(command, arguments);
        if answer.is_err() {
            // Drops the connection, because the rest of a broken exchange could be mistaken for the next reply.
            *qmp = None;
        }
        answer.with_context(|| format!("monitor of {}", self.name))
    }

    /// Stops the virtual processors. QEMU first waits for I/O in flight.
    pub fn pause(&self) -> Result<()> {
        self.qmp("stop", Value::Null).map(drop)
    }

    /// Resumes the virtual processors.
    pub fn resume(&self) -> Result<()> {
        self.qmp("cont", Value::Null).map(drop)
    }

    /// Stops the QEMU process, as a hung host would: I/O that QEMU has not sent yet stays queued until [`Vm::thaw`].
    /// Unlike with [`Vm::pause`], the monitor does not respond meanwhile.
    pub fn freeze(&self) -> Result<()> {
        self.signal("STOP")
    }

    /// Resumes QEMU after [`Vm::freeze`].
    pub fn thaw(&self) -> Result<()> {
        self.signal("CONT")
    }

    fn signal(&self, name: &str) -> Result<()> {
        match lock(&self.process).as_ref() {
            Some(process) => process.signal(name),
            None => bail!("{} is off", self.name),
        }
    }

    /// Plugs in or unplugs the network cable.
    pub fn set_link(&self, up: bool) -> Result<()> {
        self.qmp("set_link", json!({ "name": "nic", "up": up })).map(drop)
    }

    /// Like [`Vm::set_link`], for the second card of [`Vm::add_switched_pair`].
    pub fn set_spare_link(&self, up: bool) -> Result<()> {
        self.qmp("set_link", json!({ "name": "spare", "up": up })).map(drop)
    }

    /// Presses the reset button.
    pub fn reset(&self) -> Result<()> {
        self.qmp("system_reset", Value::Null).map(drop)
    }

    pub fn console(&self) -> &Console {
        &self.console
    }

    /// Waits for text on the console, beginning after the last match. Returns the output up to and including it.
    pub fn wait_console(&self, pattern: &str, deadline: Duration) -> Result<String> {
        let what = format!("`{pattern}` on the console of {}", self.name);
        let mut cursor = lock(&self.cursor);
        let found = wait::until(&what, deadline, || {
            let printed = self.console.since(*cursor)?;
            if let Some(end) = console::find_end(&printed, pattern) {
                *cursor += end as u64;
                return Ok(Some(console::text(&printed[..end])));
            }
            // Checked after reading, because the last output of a VM that has exited still counts.
            self.check_on()?;
            Ok(None)
        });
        found.with_context(|| format!("last console output of {}:\n{}", self.name, self.console.tail(15)))
    }

    /// Types a line on the console and returns the output up to `end`.
    pub fn ask(&self, line: &str, end: &str, deadline: Duration) -> Result<String> {
        self.check_on()?;
        *lock(&self.cursor) = self.console.length();
        self.console.type_line(line)?;
        self.wait_console(end, deadline).with_context(|| format!("after typing `{line}` on {}", self.name))
    }

    /// Fails unless QEMU runs.
    pub fn check_on(&self) -> Result<()> {
        match lock(&self.process).as_mut() {
            Some(process) => process.check_alive(),
            None => bail!("{} is off", self.name),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("the lock is not poisoned")
}
