//! Builds the image of the nodes, the same for all of them: an initramfs, or a program or disk for UEFI firmware.
//!
//! For firmware, the configuration and key are in a file beside the kernel and not part of it: systemd's stub packs
//! every `*.cred` file of the directory `IMAGE.extra.d` into another initramfs, where the agent finds them. Thus an
//! image can be shared without its key, and the agent needs neither the boot disk nor a file system driver for it.

pub mod cpio;
mod esp;
pub mod extras;
pub mod kernel;
mod programs;
pub(crate) mod uki;
pub mod unpacked;
mod vhdx;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use argh::FromArgs;
use fs_err as fs;
use quorate::admin::text::warnings::unfit_for_image;
use quorate::config::service::in_network;
use quorate::config::{Cluster, Node};

use self::cpio::Archive;
use self::extras::{Advice, Extras};
use self::kernel::Kernel;
use crate::board::{Board, Format};
use crate::config::{Source, blob};
use crate::{apt, build, paths, process};

/// The program that firmware starts by default.
const BOOT: &str = "EFI/BOOT/BOOTX64.EFI";
/// The configuration, in the stub's directory.
const CREDENTIAL: &str = "quorate.cred";
/// The suffix that the stub expects for its directory of credentials.
const EXTRA: &str = "extra.d";

/// Build an image for all nodes from the static binary, the cluster's configuration and the board's kernel modules.
///
/// A node finds its id by `quorate.node=N` on the kernel's command line or by its MAC address. The build is
/// reproducible.
#[derive(FromArgs)]
#[argh(subcommand, name = "image")]
pub struct Image {
    /// name of a board in boards/, or path of a board file
    #[argh(option, default = "String::from(\"qemu-q35\")")]
    board: String,
    /// name of a cluster in configs/, or path of a configuration
    #[argh(option)]
    config: String,
    /// initramfs, uki, raw, qcow2 or vhdx; can be repeated (default: all formats of the board)
    #[argh(option)]
    format: Vec<Format>,
    /// leave the configuration and key out of a firmware image, so that it can be shared; the missing file is written
    /// beside it
    #[argh(switch)]
    without_config: bool,
    /// PATH=FILE: add FILE to the image as PATH, for example the workload's program, with the libraries that it
    /// needs. Can be repeated
    #[argh(option)]
    add: Vec<String>,
    /// add busybox and the tools for GFS2, and let `shell` on the console open a root shell
    #[argh(switch)]
    shell: bool,
    /// the IP address of the nodes' default router, for clients in other networks
    #[argh(option)]
    gateway: Option<IpAddr>,
    /// output file, if only one image is built (default: in the lab's subdirectory of the target directory)
    #[argh(option)]
    out: Option<PathBuf>,
}

impl Image {
    pub fn run(self) -> Result<()> {
        let mut board = Board::load(&self.board)?;
        let cluster = Source::read(&self.config)?.cluster()?;
        if let Some(router) = self.gateway {
            add_gateway(&mut board, &cluster, router)?;
        }
        let extras = self.extras(&cluster)?;
        check_fit(&self.config, &cluster, &extras, &add_option)?;
        let formats = if self.format.is_empty() { &board.image.formats } else { &self.format };
        for format in formats {
            check_format(&board, *format)?;
        }
        if self.out.is_some() && formats.len() != 1 {
            bail!("--out names a single image, but {} would be built; select one with --format", formats.len());
        }
        if self.without_config && formats.contains(&Format::Initramfs) {
            bail!(
                "an initramfs always contains its configuration; --without-config needs --format uki, raw, qcow2 or \
                 vhdx"
            );
        }
        let kernel = Kernel::fetch(&board.kernel.package, board.kernel.suite.as_deref())?;
        let binary = build::binary()?;
        println!("binary:    {} ({} bytes)", binary.display(), fs::metadata(&binary)?.len());
        let bake = Bake { board: &board, kernel: &kernel, cluster: &cluster, blob: &blob(&cluster)?, extras: &extras };
        for format in formats {
            let started = Instant::now();
            let out = match &self.out {
                Some(out) => out.clone(),
                None => default_out(&self.board, &self.config, *format),
            };
            match format {
                Format::Initramfs => bake.initramfs(&out)?,
                format => bake.bootable(*format, &out, !self.without_config)?,
            }
            let bytes = fs::metadata(&out)?.len();
            println!(
                "{:<10} {} ({bytes} bytes, {:.1?})",
                format!("{}:", format.name()),
                out.display(),
                started.elapsed()
            );
        }
        if formats.contains(&Format::Initramfs) {
            println!("kernel:    {}", kernel.vmlinux.display());
            println!("append:    {}", board.command_line(&["quorate.node=N".into()]));
        }
        Ok(())
    }

    fn extras(&self, cluster: &Cluster) -> Result<Extras> {
        let mut files = Vec::new();
        for add in &self.add {
            let (path, file) = add.split_once('=').with_context(|| format!("`--add {add}` is not PATH=FILE"))?;
            ensure!(Path::new(file).is_file(), "`--add {add}`: there is no file {file}");
            files.push((path, Path::new(file)));
        }
        // Of two files with one path, the first counts.
        let extras = Extras::default().with_needs_of(cluster)?.with_added(&files, &add_option)?;
        if self.shell { extras.with_shell() } else { Ok(extras) }
    }
}

/// The [`Advice`] of `cargo xtask image`.
fn add_option(path: &str) -> String {
    let shell = if Path::new(path).ends_with("sh") { "`--shell`, or " } else { "" };
    format!("add it with {shell}`--add {path}=FILE`")
}

/// Makes `router` the default router of the nodes.
pub fn add_gateway(board: &mut Board, cluster: &Cluster, router: IpAddr) -> Result<()> {
    let reaches = |node: &&Node| node.addresses.iter().any(|own| in_network(router, own.ip, own.prefix));
    if let Some(node) = cluster.nodes.iter().find(|node| !reaches(node)) {
        bail!("--gateway {router} is in no network of {}; name a router that all nodes reach", node.name);
    }
    board.kernel.command_line.push(format!("quorate.gateway={router}"));
    Ok(())
}

/// Refuses the configuration of this file if it cannot work in an image with these additions, and names every cause.
pub fn check_fit(file: &str, cluster: &Cluster, extras: &Extras, advice: Advice<'_>) -> Result<()> {
    let mut unfit: Vec<String> = unfit_for_image(cluster).iter().map(ToString::to_string).collect();
    unfit.extend(programs::lacking(cluster, extras, advice));
    ensure!(unfit.is_empty(), "{file} cannot work in an image:\n{}", unfit.join("\n"));
    Ok(())
}

fn check_format(board: &Board, format: Format) -> Result<()> {
    let listed = &board.image.formats;
    let names: Vec<&str> = listed.iter().map(|format| format.name()).collect();
    ensure!(
        listed.contains(&format),
        "the board does not support the image format `{}`, only {}",
        format.name(),
        names.join(", ")
    );
    Ok(())
}

fn default_out(board: &str, config: &str, format: Format) -> PathBuf {
    let stem = |name: &str| {
        let stem = Path::new(name).file_stem().unwrap_or_default();
        stem.to_string_lossy().into_owned()
    };
    paths::lab().join(format!("{}-{}.{}", stem(board), stem(config), format.extension()))
}

/// `PATH.extra.d`, the name that the stub expects.
fn extra_dir(path: &Path) -> PathBuf {
    path.with_added_extension(EXTRA)
}

/// The ingredients of an image.
#[derive(Clone, Copy)]
pub struct Bake<'a> {
    pub board: &'a Board,
    pub kernel: &'a Kernel,
    pub cluster: &'a Cluster,
    /// The binary form of `cluster`.
    pub blob: &'a [u8],
    pub extras: &'a Extras,
}

impl Bake<'_> {
    /// Builds the binary and writes an initramfs that contains the configuration.
    pub fn initramfs(&self, out: &Path) -> Result<()> {
        check_format(self.board, Format::Initramfs)?;
        create_private(out)?;
        self.contents().archive(Some(self.blob))?.write(out, self.board.image.compression)
    }

    /// Writes an image for firmware. The configuration is in it, or else in a file beside it.
    pub fn bootable(&self, format: Format, out: &Path, with_config: bool) -> Result<()> {
        // Firmware passes on the command line in the image, which is the same for all nodes.
        if let Some(node) = self.cluster.nodes.iter().find(|node| node.mac.is_none()) {
            bail!(
                "node {} has no `mac`; a machine that boots this image can only be identified by its MAC address",
                node.id
            );
        }
        let is_inside = with_config && format != Format::Uki;
        self.contents().bootable(format, out, is_inside.then_some(self.blob))?;
        if !is_inside {
            let beside = extra_dir(out).join(CREDENTIAL);
            create_private(&beside)?;
            fs::write(&beside, self.blob)?;
            println!("config:    {}", beside.display());
        }
        Ok(())
    }

    fn contents(&self) -> Contents<'_> {
        Contents { board: self.board, kernel: self.kernel, extras: self.extras }
    }
}

/// Creates an empty file that only its owner can read, for something that contains the cluster key.
fn create_private(path: &Path) -> Result<()> {
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(directory)?;
    // A temporary file has that mode, and replaces one that somebody may have open.
    tempfile::NamedTempFile::new_in(directory)?.persist(path)?;
    Ok(())
}

/// The ingredients that are the same for every cluster.
pub struct Contents<'a> {
    pub board: &'a Board,
    pub kernel: &'a Kernel,
    pub extras: &'a Extras,
}

impl Contents<'_> {
    /// Builds the binary, writes an image for firmware, and verifies it by reading it back. Only a disk has room for a
    /// compiled configuration.
    pub fn bootable(&self, format: Format, out: &Path, config: Option<&[u8]>) -> Result<()> {
        check_format(self.board, format)?;
        let initramfs = self.archive(None)?.pack(self.board.image.compression)?;
        let image = uki::build(&self.board.command_line(&[]), &initramfs, &fs::read(&self.kernel.bzimage)?)?;
        let credential = extra_dir(Path::new(BOOT)).join(CREDENTIAL);
        let credential = credential.to_string_lossy();
        let mut files: Vec<esp::File<'_>> = vec![(BOOT, &image)];
        if let Some(config) = config {
            files.push((&credential, config));
            create_private(out)?;
        }
        if let Some(directory) = out.parent() {
            fs::create_dir_all(directory)?;
        }
        match format {
            Format::Uki => Ok(fs::write(out, &image)?),
            Format::Raw => Ok(fs::write(out, esp::disk(&files)?)?),
            Format::Qcow2 | Format::Vhdx => converted(format, out, &files),
            Format::Initramfs => bail!("firmware cannot boot an initramfs"),
        }
    }

    fn archive(&self, config: Option<&[u8]>) -> Result<Archive> {
        let binary = build::binary()?;
        let mut archive = Archive::new()?;
        archive.file("init", 0o755, &fs::read(binary)?)?;
        for name in quorate::cli::SHUTDOWN_TOOLS {
            archive.link(&format!("sbin/{name}"), "/init")?;
        }
        if let Some(config) = config {
            archive.file("etc/quorate/config", 0o600, config)?;
        }
        self.extras.put(&mut archive)?;
        let mut modules = self.board.modules();
        modules.extend(self.extras.modules());
        archive.modules(self.kernel, &modules)?;
        Ok(archive)
    }
}

/// Converts a disk between two formats of qemu-img.
pub fn convert(from: &str, to: &str, source: &Path, result: &Path) -> Result<()> {
    let mut command = Command::new("qemu-img");
    command.args(["convert", "-f", from, "-O", to]);
    if to == Format::Vhdx.name() {
        // A block takes its full size in the file as soon as it has any data.
        command.args(["-o", "block_size=1M"]);
    }
    // qemu-img would take the part of a relative path before a colon for a protocol.
    process::run(command.arg(std::path::absolute(source)?).arg(std::path::absolute(result)?))
}

/// Converts a disk with these files by qemu-img, then converts it back and compares.
fn converted(format: Format, out: &Path, files: &[esp::File<'_>]) -> Result<()> {
    apt::ensure_for_disks()?;
    let disk = esp::disk(files)?;
    let scratch =
        tempfile::tempdir_in(out.parent().filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new(".")))?;
    let (raw, back) = (scratch.path().join("disk"), scratch.path().join("back"));
    fs::write(&raw, &disk)?;
    convert("raw", format.name(), &raw, out)?;
    if format == Format::Vhdx {
        let mut bytes = fs::read(out)?;
        vhdx::settle(&mut bytes, &esp::identity(files))?;
        fs::write(out, bytes)?;
    }
    process::run(Command::new("qemu-img").args(["check", "-q", "-f", format.name()]).arg(std::path::absolute(out)?))?;
    convert(format.name(), "raw", out, &back)?;
    let mut back = fs::read(back)?;
    ensure!(back == disk, "{} differs from the original disk", out.display());
    esp::check(&mut back, files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_formats_are_refused() {
        let board = Board::load("qemu-q35").unwrap();
        let error = check_format(&board, Format::Vhdx).unwrap_err().to_string();
        assert_eq!(error, "the board does not support the image format `vhdx`, only initramfs");
        assert!(check_format(&Board::load("hyperv-gen2").unwrap(), Format::Vhdx).is_ok());
    }

    #[test]
    fn only_its_owner_can_read_a_file_with_the_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("image");
        fs::write(&path, "an earlier image").unwrap();
        create_private(&path).and_then(|()| Ok(fs::write(&path, "the key")?)).unwrap();
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&fs::metadata(&path).unwrap()) & 0o777, 0o600);
    }

    #[test]
    fn the_stub_finds_the_configuration() {
        assert_eq!(extra_dir(Path::new(BOOT)), Path::new("EFI/BOOT/BOOTX64.EFI.extra.d"));
    }
}
