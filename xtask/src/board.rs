//! Descriptions of machines: `boards/*.toml`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde::Deserialize;

use crate::paths;

/// A board file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Board {
    pub machine: Machine,
    pub firmware: Option<Firmware>,
    pub console: Console,
    pub watchdog: Option<Watchdog>,
    pub network: Network,
    pub storage: Storage,
    pub kernel: Kernel,
    pub image: Image,
}

/// The virtual hardware.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Machine {
    /// QEMU's machine type; `None` if QEMU has no such machine. Images for it can be built here but not run.
    pub model: Option<String>,
    pub memory_mib: u32,
    pub processors: u8,
}

/// UEFI firmware for QEMU. Without it, QEMU starts the kernel itself.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Firmware {
    /// The Debian package, which is downloaded and unpacked.
    pub package: String,
    /// The path of the firmware inside the package.
    pub code: String,
    /// The path of the initial firmware variables inside the package.
    pub variables: String,
    /// QEMU's device for the image's disk. The kernel needs no driver for it, because the agent uses only the shared
    /// disks.
    pub disk: String,
}

/// The serial console, used by people and by the harness.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Console {
    /// The kernel's device name, without /dev.
    pub device: String,
}

/// The watchdog, which resets a machine whose agent has stopped.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Watchdog {
    pub module: String,
    /// QEMU's device; `None` if the module needs none.
    pub device: Option<String>,
    /// QEMU's action when the watchdog fires; `None` selects its default.
    pub action: Option<String>,
}

/// The network interface.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Network {
    /// QEMU's device.
    pub device: Option<String>,
    pub module: String,
}

/// The controller of the shared disks.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Storage {
    /// QEMU's device.
    pub controller: Option<String>,
    pub modules: Vec<String>,
}

/// The kernel and its command line.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kernel {
    /// The Debian meta package that depends on the image package.
    pub package: String,
    /// The Debian suite of the package, such as `trixie-backports`; `None` for this machine's own.
    pub suite: Option<String>,
    /// Modules that belong to no other section.
    pub modules: Vec<String>,
    pub command_line: Vec<String>,
}

/// The images that `cargo xtask image` builds for this board.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Image {
    pub formats: Vec<Format>,
    pub compression: Compression,
}

/// An image format.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// An initramfs for a boot loader or QEMU.
    Initramfs,
    /// A program for UEFI firmware: kernel, command line and initramfs.
    Uki,
    /// A raw disk with that program.
    Raw,
    /// The same disk for QEMU.
    Qcow2,
    /// The same disk for Hyper-V.
    Vhdx,
}

impl Format {
    /// All formats, with their names in board files and on the command line.
    const NAMES: [(&str, Self); 5] = [
        ("initramfs", Self::Initramfs),
        ("uki", Self::Uki),
        ("raw", Self::Raw),
        ("qcow2", Self::Qcow2),
        ("vhdx", Self::Vhdx),
    ];

    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(_, format)| *format == self).map_or("", |(name, _)| name)
    }

    /// The file name extension.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Initramfs => "cpio",
            Self::Uki => "efi",
            Self::Raw | Self::Qcow2 | Self::Vhdx => self.name(),
        }
    }
}

impl std::str::FromStr for Format {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::NAMES.iter().find(|(known, _)| *known == name);
        found.map(|(_, format)| *format).ok_or_else(|| {
            let known = Self::NAMES.map(|(name, _)| name).join(", ");
            format!("unknown image format `{name}`; expected one of {known}")
        })
    }
}

/// The compression of the initramfs.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    None,
    Zstd,
}

impl Board {
    /// Reads `boards/NAME.toml`, or the file itself if `name` is a path.
    pub fn load(name: &str) -> Result<Self> {
        let path = named_file("boards", name);
        let text = fs::read_to_string(&path)
            .with_context(|| format!("there is no board `{name}`; the boards are in boards/"))?;
        toml::from_str(&text).with_context(|| format!("{} is not a valid board file", path.display()))
    }

    /// Reads a board for VMs on this machine.
    pub fn for_qemu(name: &str) -> Result<Self> {
        let board = Self::load(name)?;
        ensure!(
            board.machine.model.is_some() && board.network.device.is_some() && board.storage.controller.is_some(),
            "QEMU has no machine like the board `{name}`: build images for it with `cargo xtask image`"
        );
        Ok(board)
    }

    /// The modules that the board needs, without their dependencies.
    pub fn modules(&self) -> Vec<&str> {
        self.kernel
            .modules
            .iter()
            .chain(self.watchdog.iter().map(|watchdog| &watchdog.module))
            .chain([&self.network.module])
            .chain(&self.storage.modules)
            .map(String::as_str)
            .collect()
    }

    /// The kernel's command line, with `more` appended.
    pub fn command_line(&self, more: &[String]) -> String {
        let console = format!("console={}", self.console.device);
        let mut args = vec![console];
        args.extend_from_slice(&self.kernel.command_line);
        args.extend_from_slice(more);
        args.join(" ")
    }
}

/// `FOLDER/NAME.toml` in the workspace, or `name` itself if it is a path.
pub fn named_file(dir: &str, name: &str) -> PathBuf {
    if name.contains('/') || name.ends_with(".toml") {
        Path::new(name).into()
    } else {
        paths::workspace().join(dir).join(name).with_extension("toml")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_boards_are_valid() {
        let board = Board::load("qemu-q35").unwrap();
        assert_eq!(board.modules()[0], "virtio_pci");
        let line = board.command_line(&["quorate.node=3".into()]);
        assert!(line.starts_with("console=ttyS0 ") && line.ends_with(" quorate.node=3"));
        assert_eq!(Board::load("qemu-q35-backports").unwrap().kernel.suite.unwrap(), "trixie-backports");
        let board = Board::load("qemu-q35-softdog").unwrap();
        assert!(board.modules().contains(&"softdog") && board.watchdog.unwrap().device.is_none());
    }

    #[test]
    fn boards_without_a_qemu_machine_are_refused() {
        let board = Board::for_qemu("uefi").unwrap();
        assert!(board.firmware.is_some() && board.image.formats.contains(&Format::Vhdx));
        let error = Board::for_qemu("hyperv-gen2").err().unwrap().to_string();
        assert!(error.starts_with("QEMU has no machine like"), "{error}");
        let board = Board::load("hyperv-gen2").unwrap();
        assert_eq!(board.modules()[0], "hv_vmbus");
    }

    #[test]
    fn formats_are_parsed_by_name() {
        for (name, format) in Format::NAMES {
            assert_eq!((name.parse(), format.name()), (Ok(format), name));
        }
        let names = Format::NAMES.map(|(name, _)| name);
        let image: Image = toml::from_str(&format!("formats = {names:?}\ncompression = \"none\"")).unwrap();
        assert_eq!(image.formats, Format::NAMES.map(|(_, format)| format));
        assert_eq!(
            "vhd".parse::<Format>().unwrap_err(),
            "unknown image format `vhd`; expected one of initramfs, uki, raw, qcow2, vhdx"
        );
    }

    #[test]
    fn an_unknown_key_is_refused() {
        let path = named_file("boards", "qemu-q35");
        let text = fs::read_to_string(path).unwrap().replace("memory_mib", "ram");
        let error = toml::from_str::<Board>(&text).unwrap_err().to_string();
        assert!(error.contains("unknown field `ram`"), "{error}");
    }
}
