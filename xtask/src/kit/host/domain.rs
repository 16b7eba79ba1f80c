//! The XML that describes a kit's VMs to libvirt.

use std::path::Path;

use anyhow::Result;
use rustix::process::{getegid, geteuid};

use super::hypervisor::{self, Login, Machine, Node, Role, Target};
use super::place::Place;
use super::storage::{CHAP_USER, IQN, LUNS};
use crate::qemu::Accelerator;

pub struct Domain<'a> {
    pub machine: &'a Machine,
    pub name: String,
    pub uuid: String,
    pub secret_uuid: String,
    pub place: &'a Place,
    /// A system daemon would run QEMU as a user of its own, who cannot enter the kit's directories.
    pub is_system: bool,
}

impl Domain<'_> {
    pub fn xml(&self) -> Result<String> {
        let Self { machine, uuid, .. } = self;
        let (name, memory_mib) = (text(&self.name), machine.memory_mib);
        let (kind, processor) = match hypervisor::accelerator() {
            Accelerator::Kvm => ("kvm", "<cpu mode='host-passthrough'/>"),
            Accelerator::Emulation => ("qemu", "<cpu><model>qemu64</model><feature name='rdrand'/></cpu>"),
        };
        let (boot, disks) = match &machine.role {
            Role::Node(node) => self.node(node)?,
            Role::Storage(storage) => target(storage),
        };
        let (console, log) = (path(&machine.console), path(&self.place.file(&machine.name, "log")));
        let card = machine.card().map(|argument| format!("<qemu:arg value='{}'/>", text(&argument))).join("\n    ");
        let mut owner = String::new();
        if self.is_system {
            let (user, group) = (geteuid().as_raw(), getegid().as_raw());
            owner =
                format!("<seclabel type='static' model='dac' relabel='yes'><label>+{user}:+{group}</label></seclabel>");
        }
        Ok(format!(
            "<domain type='{kind}' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>{name}</name>
  <uuid>{uuid}</uuid>
  <memory unit='MiB'>{memory_mib}</memory>
  {processor}
  <features><acpi/></features>
  <os>
    <type arch='x86_64' machine='q35'>hvm</type>
    {boot}
  </os>
  <devices>{disks}
    <serial type='unix'><source mode='bind' path='{console}'/><log file='{log}' append='on'/></serial>
    <watchdog model='i6300esb' action='reset'/>
    <controller type='usb' model='none'/>
    <memballoon model='none'/>
  </devices>
  {owner}
  <qemu:commandline>
    {card}
  </qemu:commandline>
</domain>
"
        ))
    }

    /// How a node boots, and its disks.
    fn node(&self, node: &Node) -> Result<(String, String)> {
        let [code, template] = hypervisor::firmware()?.map(|file| path(&file));
        let variables = path(&self.place.file(&self.machine.name, "variables"));
        let boot = format!(
            "<loader readonly='yes' type='pflash'>{code}</loader>
    <nvram template='{template}'>{variables}</nvram>"
        );
        let mut disks = file_disk(&node.image, 0, "<readonly/><boot order='1'/>");
        disks += "\n    <controller type='scsi' model='virtio-scsi'/>";
        if let Some(login) = &node.login {
            disks.extend(LUNS.map(|(_, lun)| self.shared_disk(login, lun)));
        }
        Ok((boot, disks))
    }

    fn shared_disk(&self, Login { tcp_port, initiator, .. }: &Login, lun: u8) -> String {
        let (secret, drive) = (&self.secret_uuid, drive("sd", lun));
        format!(
            "
    <disk type='network' device='lun'>
      <driver name='qemu' type='raw' error_policy='report' rerror_policy='report'/>
      <source protocol='iscsi' name='{IQN}/{lun}'>
        <host name='127.0.0.1' port='{tcp_port}'/>
        <initiator><iqn name='{initiator}'/></initiator>
        <auth username='{CHAP_USER}'><secret type='iscsi' uuid='{secret}'/></auth>
      </source>
      <target dev='{drive}' bus='scsi'/>
      <address type='drive' controller='0' bus='0' target='0' unit='{lun}'/>
      <shareable/>
    </disk>"
        )
    }
}

/// How the storage VM boots, and its disks.
fn target(target: &Target) -> (String, String) {
    let (kernel, initrd, line) = (path(&target.kernel), path(&target.initrd), text(&target.command_line));
    let boot = format!("<kernel>{kernel}</kernel>\n    <initrd>{initrd}</initrd>\n    <cmdline>{line}</cmdline>");
    let numbered = (0..).zip(&target.disks);
    (boot, numbered.map(|(at, (name, file))| file_disk(file, at, &format!("<serial>{name}</serial>"))).collect())
}

fn file_disk(file: &Path, number: u8, more: &str) -> String {
    let (file, drive) = (path(file), drive("vd", number));
    format!(
        "
    <disk type='file' device='disk'>
      <driver name='qemu' type='raw'/>
      <source file='{file}'/>
      <target dev='{drive}' bus='virtio'/>
      {more}
    </disk>"
    )
}

/// The secret for CHAP, without its value.
pub fn secret(uuid: &str) -> String {
    format!(
        "<secret private='yes'><uuid>{uuid}</uuid><usage type='iscsi'><target>quorate-{uuid}</target></usage></secret>"
    )
}

/// libvirt's name for a disk, such as `sdb` for 1.
pub fn drive(prefix: &str, number: u8) -> String {
    format!("{prefix}{}", char::from(b'a' + number))
}

fn path(path: &Path) -> String {
    text(&path.to_string_lossy())
}

fn text(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('\'', "&apos;")
}
