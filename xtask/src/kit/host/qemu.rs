//! VMs as plain QEMU processes.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use fs_err as fs;
use serde_json::{Value, json};

use super::daemon::{Daemon, QEMU, escaped};
use super::hypervisor::{self, Hypervisor, Machine, Node, Power, Role, Target};
use super::place::{self, Place};
use super::storage::{CHAP_USER, IQN, LUNS};
use crate::board::Board;
use crate::{process, qemu};

/// Options of QEMU, with their values.
type Options = Vec<(&'static str, String)>;

pub struct Qemu(pub Place);

impl Qemu {
    fn daemon<'a>(&'a self, name: &'a str) -> Daemon<'a> {
        Daemon { place: &self.0, name }
    }

    fn firmware_options(&self, name: &str, image: &Path) -> Result<Options> {
        let [code, template] = hypervisor::firmware()?;
        // A power cut may have left the last ones half written.
        let variables = self.0.file(name, "variables");
        fs::copy(template, &variables)?;
        Ok(vec![
            ("-drive", format!("if=pflash,format=raw,readonly=on,file={}", escaped(&code))),
            ("-drive", format!("if=pflash,format=raw,file={}", escaped(&variables))),
            ("-drive", format!("if=none,id=boot,format=raw,readonly=on,file={}", escaped(image))),
            ("-device", "virtio-blk-pci,drive=boot,bootindex=0".into()),
        ])
    }

    fn node_options(&self, name: &str, node: &Node) -> Result<Options> {
        let mut options = match &node.unpacked {
            Some(files) => kernel_options(&files.kernel(), &files.initrd(), files.command_line()?),
            None => self.firmware_options(name, &node.image)?,
        };
        options.push(("-device", "virtio-scsi-pci,id=shared".into()));
        let Some(login) = &node.login else { return Ok(options) };
        options.push(("-object", format!("secret,id=chap,file={}", escaped(&login.secret))));
        let portal = format!("127.0.0.1:{}", login.tcp_port);
        for (disk, lun) in LUNS {
            let drive = qemu::iscsi_drive(disk, &portal, IQN, lun, &login.initiator);
            options.push(("-drive", format!("{drive},file.user={CHAP_USER},file.password-secret=chap")));
            options.push(("-device", qemu::shared_disk(disk, 0, lun)));
        }
        Ok(options)
    }
}

fn kernel_options(kernel: &Path, initrd: &Path, command_line: String) -> Options {
    let (kernel, initrd) = (kernel.to_string_lossy().into(), initrd.to_string_lossy().into());
    vec![("-kernel", kernel), ("-initrd", initrd), ("-append", command_line)]
}

fn target_options(target: &Target) -> Options {
    let mut options = kernel_options(&target.kernel, &target.initrd, target.command_line.clone());
    for (disk, file) in &target.disks {
        options.push(("-drive", format!("if=none,id={disk},format=raw,cache=writeback,file={}", escaped(file))));
        options.push(("-device", format!("virtio-blk-pci,drive={disk},serial={disk}")));
    }
    options
}

impl Hypervisor for Qemu {
    fn describe(&self) -> Result<String> {
        let version = process::text(Command::new(QEMU).arg("--version"))?;
        let number = version.split_whitespace().nth(3).unwrap_or_default();
        Ok(format!("QEMU {number}, {}", hypervisor::acceleration()))
    }

    fn obstacles(&self, _names: &[&str]) -> Vec<String> {
        Vec::new()
    }

    /// QEMU is told everything at each start.
    fn define(&self, _machine: &Machine) -> Result<()> {
        Ok(())
    }

    fn forget(&self, name: &str) -> Result<()> {
        ["pid", "variables"].iter().try_for_each(|extension| place::remove_file(&self.0.file(name, extension)))
    }

    fn power(&self, name: &str) -> Result<Power> {
        let daemon = self.daemon(name);
        if !daemon.is_running()? {
            return Ok(Power::Off);
        }
        match daemon.qmp("query-status", Value::Null) {
            Ok(status) if status["running"] == true => Ok(Power::On),
            Ok(_) => Ok(Power::Paused),
            Err(_) if daemon.is_running()? => Ok(Power::Silent),
            Err(_) => Ok(Power::Off),
        }
    }

    fn power_on(&self, machine: &Machine) -> Result<()> {
        let Machine { name, memory_mib, console, role } = machine;
        let mut board = Board::load("kit")?;
        board.machine.memory_mib = *memory_mib;
        let mut options = match role {
            Role::Node(node) => self.node_options(name, node)?,
            Role::Storage(target) => target_options(target),
        };
        let (socket, log) = (escaped(console), escaped(&self.0.file(name, "log")));
        let line = format!("socket,id=console,path={socket},server=on,wait=off,logfile={log},logappend=on");
        options.extend([("-chardev", line), ("-serial", "chardev:console".into())]);
        let mut arguments = qemu::machine(name, &board, hypervisor::accelerator());
        arguments.extend(options.into_iter().flat_map(|(option, value)| [option.into(), value]));
        arguments.extend(machine.card());
        self.daemon(name).start(&arguments)
    }

    fn power_off(&self, name: &str) -> Result<()> {
        self.daemon(name).kill()
    }

    fn pause(&self, name: &str) -> Result<()> {
        self.daemon(name).qmp("stop", Value::Null).map(drop)
    }

    fn resume(&self, name: &str) -> Result<()> {
        self.daemon(name).qmp("cont", Value::Null).map(drop)
    }

    fn detach_disks(&self, name: &str) -> Result<()> {
        for (disk, _) in LUNS {
            self.daemon(name).qmp("device_del", json!({ "id": format!("disk-{disk}") }))?;
        }
        Ok(())
    }

    fn grow_data(&self, name: &str, bytes: u64) -> Result<()> {
        self.daemon(name).qmp("block_resize", json!({ "device": LUNS[0].0, "size": bytes })).map(drop)
    }
}
