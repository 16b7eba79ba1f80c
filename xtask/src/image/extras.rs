//! Additions to an image beside the agent: kernel modules, the guest tool, and Debian's storage tools with their
//! libraries.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use fs_err as fs;
use quorate::cli::SHUTDOWN_TOOLS;
use quorate::config::service::Kind;
use quorate::config::{Cluster, Workload};
use quorate::drv::os::boot;

use super::cpio::Archive;
use crate::{apt, build, process};

/// Lets LVM work without udev, which these images do not have.
const LVM_CONF: &str = r#"
devices { use_devicesfile = 0 obtain_device_list_from_udev = 0 external_device_info_source = "none" }
activation { udev_sync = 0 udev_rules = 0 verify_udev_operations = 0 monitoring = 0 }
global { event_activation = 0 use_lvmpolld = 0 }
backup { backup = 0 archive = 0 }
"#;

/// Busybox would take its own `reboot` and `poweroff`, and not ours.
const PROFILE: &str = "export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/ PS1='\\h:\\w# '
alias reboot=/sbin/reboot poweroff=/sbin/poweroff
";
const BUSYBOX: &str = "/bin/busybox";

/// Debian's tools for GFS2.
const GFS2_PACKAGES: [&str; 1] = ["gfs2-utils"];
/// LVM, and those of its libraries that a minimal Debian lacks.
const LVM_PACKAGES: [&str; 8] =
    ["lvm2", "dmsetup", "libdevmapper1.02.1", "libdevmapper-event1.02.1", "libaio1", "libedit2", "libbsd0", "libmd0"];

/// Tells the user how to add the file with this absolute path to the image.
pub type Advice<'a> = &'a dyn Fn(&str) -> String;

/// Additions to an image.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    modules: Vec<String>,
    files: Vec<Addition>,
    guest: bool,
}

#[derive(Clone, Debug)]
struct Addition {
    /// Relative to the root of the image.
    path: String,
    mode: u32,
    contents: Contents,
}

#[derive(Clone, Debug)]
enum Contents {
    File(PathBuf),
    Text(&'static str),
    /// A symbolic link to this path.
    Link(&'static str),
}

/// The path of the guest tool in an image.
const GUEST: &str = "/bin/guest";

impl Extras {
    /// Adds the requirements of a configuration: the modules of its file systems, and the guest tool if that is its
    /// workload.
    pub fn with_needs_of(mut self, cluster: &Cluster) -> Result<Self> {
        for mount in &cluster.mounts {
            self = self.with_module(&mount.kind);
            self.modules.extend((mount.kind == "ocfs2").then(|| "ocfs2_stack_user".into()));
        }
        for service in cluster.services.iter() {
            for kind in service.kinds() {
                let Kind::Mount { file_system, .. } = kind else { continue };
                self = match file_system.as_str() {
                    // A mount without a type takes what it finds.
                    "" => self.with_module("ext4").with_module("xfs"),
                    "ext2" | "ext3" => self.with_module("ext4"),
                    name => self.with_module(name),
                };
            }
        }
        match &cluster.workload {
            Workload::Program(line) if line.split('\0').next() == Some(GUEST) => self.with_guest(),
            Workload::Program(_) | Workload::Nothing => Ok(self),
        }
    }

    /// Adds a kernel module, and those that it depends on.
    pub fn with_module(mut self, name: &str) -> Self {
        self.modules.push(name.into());
        self
    }

    /// Adds the guest tool. The VM then has a second serial line for it.
    pub fn with_guest(mut self) -> Result<Self> {
        self.guest = true;
        Ok(self.with_program(GUEST.trim_start_matches('/'), &build::guest()?))
    }

    /// Adds a program without further dependencies.
    pub fn with_program(mut self, path: &str, program: &Path) -> Self {
        self.add(path, 0o755, Contents::File(program.into()));
        self
    }

    /// Adds files of this machine under these paths, and then the libraries that they need and that are not among them.
    pub fn with_added(mut self, files: &[(&str, &Path)], advice: Advice<'_>) -> Result<Self> {
        for (path, file) in files {
            self = self.with_program(path.trim_start_matches('/'), file);
        }
        for (_, file) in files {
            // ldd lists nothing for a script, a static program or any other file.
            let listing = Command::new("ldd").arg(file).output().context("cannot run ldd")?.stdout;
            for line in String::from_utf8_lossy(&listing).lines() {
                let name = line.split_whitespace().next().unwrap_or_default();
                if self.files.iter().any(|added| Path::new(&added.path).ends_with(name)) {
                    continue;
                }
                if line.contains("not found") {
                    bail!("{} needs {name}; {}", file.display(), advice(&format!("/lib/{name}")));
                }
                for library in line.split_whitespace().filter(|word| word.starts_with('/')) {
                    self = self.with_program(&library[1..], Path::new(library));
                }
            }
        }
        Ok(self)
    }

    /// Adds a program of this machine under the same path, with its libraries.
    pub fn with_installed(mut self, program: &str) -> Result<Self> {
        for file in libraries(Path::new(program), Path::new("/"))?.into_iter().chain([program.into()]) {
            self = self.with_program(file.to_string_lossy().trim_start_matches('/'), &file);
        }
        Ok(self)
    }

    /// Adds a file of this machine.
    pub fn with_file(mut self, path: &str, mode: u32, file: &Path) -> Self {
        self.add(path, mode, Contents::File(file.into()));
        self
    }

    /// Adds a script.
    pub fn with_script(mut self, path: &str, text: &'static str) -> Self {
        self.add(path, 0o755, Contents::Text(text));
        self
    }

    /// Adds what `shell` at the console needs: busybox, the tools for GFS2, and the command `quorate`.
    pub fn with_shell(mut self) -> Result<Self> {
        let busybox = busybox()?;
        for applet in process::text(Command::new(&busybox).arg("--list"))?.lines() {
            if applet != "busybox" && !SHUTDOWN_TOOLS.contains(&applet) {
                self.add(&format!("bin/{applet}"), 0o777, Contents::Link(BUSYBOX));
            }
        }
        self.add(&boot::SHELL[1..], 0o777, Contents::Link(BUSYBOX));
        self.add("bin/quorate", 0o777, Contents::Link("/init"));
        self.add("etc/profile", 0o644, Contents::Text(PROFILE));
        let tools = ["mkfs.gfs2", "fsck.gfs2", "gfs2_jadd", "gfs2_grow"].map(|name| format!("usr/sbin/{name}"));
        self.with_program(&BUSYBOX[1..], &busybox)
            .with_programs_of(&gfs2_tools()?, &tools.each_ref().map(String::as_str))
    }

    /// Adds the device mapper and dmsetup.
    pub fn with_device_mapper(self) -> Result<Self> {
        self.with_module("dm_mod").with_programs_of(&lvm_tools()?, &["sbin/dmsetup"])
    }

    /// Adds LVM, the device mapper, and the tools that create and check a GFS2.
    pub fn with_storage_tools(mut self) -> Result<Self> {
        self = self.with_device_mapper()?;
        self.add("etc/lvm/lvm.conf", 0o644, Contents::Text(LVM_CONF));
        for (tree, programs) in [
            (gfs2_tools()?, &["usr/sbin/mkfs.gfs2", "usr/sbin/fsck.gfs2", "usr/sbin/tunegfs2"][..]),
            (lvm_tools()?, &["sbin/lvm"]),
        ] {
            self = self.with_programs_of(&tree, programs)?;
        }
        Ok(self)
    }

    /// Adds programs of unpacked packages with their libraries.
    pub fn with_programs_of(mut self, tree: &Path, programs: &[&str]) -> Result<Self> {
        for program in programs {
            let file = tree.join(program);
            for library in libraries(&file, tree)? {
                let path = library.strip_prefix(tree).unwrap_or(&library);
                let path = path.to_string_lossy().trim_start_matches('/').to_owned();
                self.add(&path, 0o755, Contents::File(library));
            }
            self.add(program, 0o755, Contents::File(file));
        }
        Ok(self)
    }

    fn add(&mut self, path: &str, mode: u32, contents: Contents) {
        // Programs share libraries.
        if self.files.iter().all(|file| file.path != path) {
            self.files.push(Addition { path: path.into(), mode, contents });
        }
    }

    fn find(&self, path: &str) -> Option<&Addition> {
        self.files.iter().find(|file| Path::new("/").join(&file.path) == Path::new(path))
    }

    /// Whether there is a file with this absolute path.
    pub fn has(&self, path: &str) -> bool {
        self.find(path).is_some()
    }

    /// The program in the first line of the script with this absolute path.
    pub fn interpreter_of(&self, path: &str) -> Option<String> {
        let bytes = match &self.find(path)?.contents {
            Contents::File(file) => fs::read(file).ok()?,
            Contents::Text(text) => text.as_bytes().into(),
            Contents::Link(_) => return None,
        };
        Some(String::from_utf8_lossy(bytes.strip_prefix(b"#!")?).split_whitespace().next()?.into())
    }

    /// Whether the guest tool is included.
    pub fn has_guest(&self) -> bool {
        self.guest
    }

    /// The modules, without their dependencies.
    pub fn modules(&self) -> impl Iterator<Item = &str> {
        self.modules.iter().map(String::as_str)
    }

    /// Adds the files to an archive.
    pub fn put(&self, archive: &mut Archive) -> Result<()> {
        for Addition { path, mode, contents } in &self.files {
            match contents {
                Contents::File(file) => archive.file(path, *mode, &fs::read(file)?)?,
                Contents::Text(text) => archive.file(path, *mode, text.as_bytes())?,
                Contents::Link(target) => archive.link(path, target)?,
            }
        }
        Ok(())
    }
}

/// Debian's static busybox. The one that this machine has installed may need libraries.
pub fn busybox() -> Result<PathBuf> {
    let tree = apt::unpack("busybox", &["busybox-static"])?;
    let found = ["usr/bin/busybox", "bin/busybox"].map(|path| tree.join(path)).into_iter().find(|it| it.exists());
    found.context("the package busybox-static has no busybox")
}

fn gfs2_tools() -> Result<PathBuf> {
    apt::unpack("gfs2-tools", &GFS2_PACKAGES)
}

fn lvm_tools() -> Result<PathBuf> {
    apt::unpack("lvm-tools", &LVM_PACKAGES)
}

/// A program of gfs2-utils for use on this machine. It needs two libraries of util-linux, which every Debian has.
pub fn gfs2_program(name: &str) -> Result<Command> {
    let program = gfs2_tools()?.join("usr/sbin").join(name);
    if !program.is_file() {
        bail!("gfs2-utils has no program {name}");
    }
    Ok(Command::new(program))
}

/// The shared libraries of a program and its loader, in the loader's search order: `tree` before this machine.
pub fn libraries(program: &Path, tree: &Path) -> Result<Vec<PathBuf>> {
    let dirs = ["lib/x86_64-linux-gnu", "usr/lib/x86_64-linux-gnu", "lib"].map(|dir| tree.join(dir));
    let search = std::env::join_paths(dirs).context("a library path")?;
    let listing = process::output(Command::new("ldd").arg(program).env("LD_LIBRARY_PATH", search))?;
    let listing = String::from_utf8_lossy(&listing);
    if listing.contains("not found") {
        bail!("{} lacks a library:\n{listing}", program.display());
    }
    // `libc.so.6 => /lib/x86_64-linux-gnu/libc.so.6 (0x...)` and `/lib64/ld-linux-x86-64.so.2 (0x...)`.
    let paths = listing.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from);
    Ok(paths.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_brings_its_libraries() {
        let files = [("/bin/web", Path::new("/bin/ls")), ("/etc/motd", Path::new("/etc/passwd"))];
        let extras = Extras::default().with_added(&files, &super::super::add_option).unwrap();
        assert!(extras.has("/bin/web") && extras.has("/etc/motd") && extras.has("/lib64/ld-linux-x86-64.so.2"));
        assert_eq!(extras.files.iter().filter(|file| file.path.ends_with("/libc.so.6")).count(), 1);
    }

    #[test]
    fn a_shared_file_is_added_once() {
        let mut extras = Extras::default().with_module("gfs2").with_program("bin/a", Path::new("/proc/self/exe"));
        extras.add("bin/a", 0o644, Contents::Text("another"));
        assert_eq!((extras.files.len(), extras.files[0].mode), (1, 0o755));
        assert_eq!(extras.modules().collect::<Vec<_>>(), ["gfs2"]);
        assert!(!extras.has_guest());
    }
}
