//! Debian's kernel packages, downloaded and unpacked but not installed.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use crate::{apt, process};

/// An unpacked kernel package.
pub struct Kernel {
    /// The uncompressed kernel.
    pub vmlinux: PathBuf,
    /// The original file, which firmware can start.
    pub bzimage: PathBuf,
    modules: PathBuf,
    index: Index,
}

/// The results of depmod that determine the load order.
struct Index {
    /// Lines of modules.dep: a path, and the paths of its dependencies.
    needs: Vec<(String, Vec<String>)>,
    /// Lines of modules.softdep: a name, and names or aliases to be loaded first.
    wants: Vec<(String, Vec<String>)>,
    /// Lines of modules.alias that name an algorithm: alias, module.
    aliases: Vec<(String, String)>,
    /// The paths in modules.builtin.
    builtin: Vec<String>,
}

impl Kernel {
    /// Downloads the kernel of a meta package such as linux-image-amd64, from this machine's release or from another
    /// suite.
    pub fn fetch(meta: &str, suite: Option<&str>) -> Result<Self> {
        apt::ensure_for_images()?;
        let tree = apt::unpack_kernel(meta, suite, prepare)?;
        let modules = modules(&tree)?;
        let index = Index::read(&modules)?;
        let bzimage = bzimage(&tree, &modules);
        Ok(Self { vmlinux: vmlinux(&tree), bzimage, modules, index })
    }

    /// The files of the named modules and their dependencies, in load order.
    pub fn resolve(&self, names: &[&str]) -> Result<Vec<PathBuf>> {
        let order = self.index.resolve(names)?;
        Ok(order.iter().map(|path| self.modules.join(path)).collect())
    }
}

/// Prepares a kernel tree once, to save time at every boot: indexes its modules and unpacks the kernel.
fn prepare(tree: &Path) -> Result<()> {
    if !tree.join("lib").exists() {
        // Packages of Debian 13 and later rely on the system's link from /lib to /usr/lib.
        std::os::unix::fs::symlink("usr/lib", tree.join("lib"))?;
    }
    let modules = modules(tree)?;
    process::run(Command::new("/sbin/depmod").arg("-b").arg(tree).arg(modules.file_name().unwrap_or_default()))?;
    fs::create_dir_all(tree.join("boot"))?;
    unpack(&bzimage(tree, &modules), &vmlinux(tree))
}

/// The kernel file is beside the modules from Linux 7 on, and in /boot before.
fn bzimage(tree: &Path, modules: &Path) -> PathBuf {
    let beside = modules.join("vmlinuz");
    if beside.exists() {
        return beside;
    }
    let mut bzimage = tree.join("boot/vmlinuz-").into_os_string();
    bzimage.push(modules.file_name().unwrap_or_default());
    bzimage.into()
}

fn vmlinux(tree: &Path) -> PathBuf {
    tree.join("boot/vmlinux")
}

/// The module directory of the only kernel in the tree.
fn modules(tree: &Path) -> Result<PathBuf> {
    let releases = tree.join("lib/modules");
    let release = fs::read_dir(&releases)?
        .next()
        .with_context(|| format!("{} is empty: not a kernel package", releases.display()))?;
    Ok(release?.path())
}

/// Extracts the uncompressed kernel from a bzImage.
///
/// An emulated processor would need seconds to unpack Debian's xz or zstd at every boot. QEMU can start the bare ELF
/// file through its PVH note.
pub fn unpack(bzimage: &Path, vmlinux: &Path) -> Result<()> {
    let image = fs::read(bzimage)?;
    let payload = payload(&image).with_context(|| format!("{} is not a bzImage with a payload", bzimage.display()))?;
    // The payload ends with its uncompressed length, which is not part of the stream.
    let (payload, _) = payload.split_last_chunk::<4>().context("the payload is empty")?;
    let packed = tempfile::NamedTempFile::new_in(vmlinux.parent().unwrap_or(Path::new(".")))?;
    fs::write(packed.path(), payload)?;
    let program = if payload.starts_with(&ZSTD_MAGIC) { "zstd" } else { "xz" };
    let elf = process::output(Command::new(program).args(["--decompress", "--stdout"]).arg(packed.path()))?;
    ensure!(elf.starts_with(b"\x7fELF"), "the payload of {} is not an ELF file", bzimage.display());
    fs::write(packed.path(), elf)?;
    packed.persist(vmlinux)?;
    Ok(())
}

/// The magic number of a zstd frame (RFC 8878, 3.1.1).
const ZSTD_MAGIC: [u8; 4] = 0xfd2f_b528_u32.to_le_bytes();

/// The compressed kernel, located by the fields of the boot protocol (Documentation/x86/boot.rst).
fn payload(image: &[u8]) -> Option<&[u8]> {
    let field = |at: usize| {
        let bytes = image.get(at..at + 4)?.try_into().ok()?;
        usize::try_from(u32::from_le_bytes(bytes)).ok()
    };
    if image.get(0x202..0x206)? != b"HdrS" {
        return None;
    }
    let setup_sectors = usize::from(*image.get(0x1f1)?);
    let start = (setup_sectors + 1) * 512 + field(0x248)?;
    image.get(start..start + field(0x24c)?)
}

impl Index {
    fn read(modules: &Path) -> Result<Self> {
        let text = |name: &str| fs::read_to_string(modules.join(name));
        let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let needs = text("modules.dep")?
            .lines()
            .filter_map(|line| line.split_once(':'))
            .map(|(path, needs)| (path.to_owned(), words(needs)))
            .collect();
        let wants = text("modules.softdep")?
            .lines()
            .filter_map(|line| line.strip_prefix("softdep ")?.split_once(" pre: "))
            .map(|(name, wants)| {
                let wants = wants.split(" post: ").next().unwrap_or_default();
                (name.to_owned(), words(wants))
            })
            .collect();
        let aliases = text("modules.alias")?
            .lines()
            .filter_map(|line| line.strip_prefix("alias ")?.split_once(' '))
            // Aliases of devices are patterns that begin with a bus; soft dependencies never name them.
            .filter(|(alias, _)| !alias.contains([':', '*']))
            .map(|(alias, module)| (alias.to_owned(), module.to_owned()))
            .collect();
        let builtin = text("modules.builtin")?.lines().map(str::to_owned).collect();
        Ok(Self { needs, wants, aliases, builtin })
    }

    fn resolve(&self, names: &[&str]) -> Result<Vec<String>> {
        let mut order = Vec::new();
        let mut seen = HashSet::new();
        for name in names {
            if self.builtin.iter().any(|path| module_name(path) == plain(name)) {
                continue;
            }
            let path = self.path(name).with_context(|| {
                format!("the kernel package has no module `{name}`; correct the board's list of modules")
            })?;
            self.visit(path, &mut seen, &mut order);
        }
        Ok(order)
    }

    fn path(&self, name: &str) -> Option<&str> {
        let found = self.needs.iter().find(|(path, _)| module_name(path) == plain(name))?;
        Some(&found.0)
    }

    /// Appends the soft and hard dependencies of `path`, then `path` itself.
    fn visit(&self, path: &str, seen: &mut HashSet<String>, order: &mut Vec<String>) {
        if !seen.insert(path.to_owned()) {
            return;
        }
        let name = module_name(path);
        let wants = self.wants.iter().filter(|(wanting, _)| plain(wanting) == name);
        for wanted in wants.flat_map(|(_, wants)| wants) {
            if let Some(wanted) = self.provider(wanted) {
                self.visit(wanted, seen, order);
            }
        }
        if let Some((_, needs)) = self.needs.iter().find(|(other, _)| other == path) {
            // modules.dep lists direct dependencies first, but indirect ones must be loaded first.
            for needed in needs.iter().rev() {
                self.visit(needed, seen, order);
            }
        }
        order.push(path.to_owned());
    }

    /// The module with that name, or the generic one among those with it as an alias.
    fn provider(&self, wanted: &str) -> Option<&str> {
        self.path(wanted).or_else(|| {
            let generic =
                self.aliases.iter().find(|(alias, module)| alias == wanted && module.ends_with("_generic"))?;
            self.path(&generic.1)
        })
    }
}

/// The module name of a file: `crc64_rocksoft` for `kernel/lib/crc64-rocksoft.ko.xz`.
pub fn module_name(path: &str) -> String {
    let file = path.rsplit('/').next().unwrap_or(path);
    plain(file.split(".ko").next().unwrap_or(file))
}

/// The kernel treats `-` and `_` in module names as equal.
fn plain(name: &str) -> String {
    name.replace('-', "_")
}

/// The uncompressed module, as finit_module expects it.
pub fn read_module(path: &Path) -> Result<Vec<u8>> {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("xz") => process::output(Command::new("xz").arg("-dc").arg(path)),
        Some("zst") => process::output(Command::new("zstd").arg("-dcq").arg(path)),
        _ => Ok(fs::read(path)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index() -> Index {
        let own = |args: &[&str]| args.iter().map(|&arg| arg.to_owned()).collect();
        Index {
            needs: vec![
                ("scsi/sd_mod.ko".into(), own(&["block/t10-pi.ko", "lib/crc-t10dif.ko"])),
                ("block/t10-pi.ko".into(), own(&["lib/crc-t10dif.ko"])),
                ("lib/crc-t10dif.ko".into(), own(&[])),
                ("crypto/crct10dif_generic.ko".into(), own(&[])),
                ("crypto/crct10dif_fast.ko".into(), own(&[])),
            ],
            wants: vec![("crc_t10dif".into(), own(&["crct10dif"]))],
            aliases: vec![
                ("crct10dif".into(), "crct10dif_fast".into()),
                ("crct10dif".into(), "crct10dif_generic".into()),
            ],
            builtin: own(&["kernel/fs/configfs/configfs.ko"]),
        }
    }

    #[test]
    fn modules_follow_their_dependencies_without_repetition() {
        let order = index().resolve(&["sd_mod", "configfs", "t10_pi"]).unwrap();
        let names: Vec<String> = order.iter().map(|path| module_name(path)).collect();
        assert_eq!(names, ["crct10dif_generic", "crc_t10dif", "t10_pi", "sd_mod"]);
    }

    #[test]
    fn a_missing_module_is_named() {
        let error = index().resolve(&["sd_mode"]).unwrap_err().to_string();
        assert!(error.contains("`sd_mode`"), "{error}");
    }
}
