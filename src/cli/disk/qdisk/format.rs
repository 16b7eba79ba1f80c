//! `quorate qdisk format`: checks the disk, asks the operator, writes the disk and verifies it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::area::Area;
use super::find::{FindError, find};
use super::list::Found;
use super::options::FormatCommand;
use super::reader::ReadError;
use super::survey::{Kind, image};
use crate::admin::text::load::load_and_warn;
use crate::api::Exit;
use crate::base::NodeSet;
use crate::config::Cluster;
use crate::config::check::EXAMPLE_SIGNING_KEY;
use crate::disk::layout::RECORD_BYTES;
use crate::disk::record::{self, first_record};
use crate::disk::signature::PROBE_BYTES;
use crate::disk::{Expect, Header, Signature, SlotRead, Unit, header};
use crate::drv::disk::block::{Access, AlignedBuf, BlockError, BlockFile};
use crate::drv::disk::scan;
use crate::drv::os::boot;

/// A running node writes once in each interval. A disk counts as unused after three intervals without a write.
const INTERVALS_WATCHED: u32 = 3;
/// Longest interval that is accepted from a header, in milliseconds.
const INTERVAL_MS_MAX: u32 = 20_000;
/// The interval that is assumed without a header, in milliseconds.
const INTERVAL_MS_DEFAULT: u32 = 500;
/// Size of each zeroing write in bytes: a multiple of every `Unit`.
const ZEROS_BYTES: usize = 64 * 1024;

/// Parameters of the quorum disk to create.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// Block device or file.
    pub device: PathBuf,
    /// Logical sector size to assume for a regular file, in bytes.
    pub file_sector: u32,
    /// The new header.
    pub header: Header,
    /// The values that agents require in the header, and the key that signs the header.
    pub expect: Expect,
    /// Overwrite existing data.
    pub force: bool,
}

/// The result of a successful format.
#[derive(Debug)]
pub struct Formatted {
    wanted: Wanted,
    /// The data that was overwritten.
    overwritten: Vec<Signature>,
    had_unknown_data: bool,
}

impl fmt::Display for Formatted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let header = &self.wanted.header;
        write!(f, "{}: quorum disk `{}` of cluster ", self.wanted.device.display(), header.label)?;
        write!(f, "{} ({}), uuid {:032x}", header.cluster_name, header.cluster.0, header.uuid)?;
        for signature in &self.overwritten {
            write!(f, "\noverwritten: {signature}")?;
        }
        if self.had_unknown_data { f.write_str("\noverwritten: unknown data") } else { Ok(()) }
    }
}

/// Why formatting failed.
#[derive(Debug)]
pub enum FormatError {
    /// An option is missing or wrong.
    Usage(String),
    /// The file named by `--config` cannot be read or is not a configuration.
    Config(String),
    /// No disk, or more than one, has this name.
    Find(FindError),
    /// The disk does not answer.
    Silent(PathBuf, ReadError),
    /// Another disk has this label for this cluster.
    LabelTaken(PathBuf, String, PathBuf),
    /// The disk cannot be opened, read or written.
    Disk(PathBuf, BlockError),
    /// The device cannot be a quorum disk.
    Unfit(PathBuf, BlockError),
    /// It overlaps this data disk of the configuration.
    DataDisk(PathBuf, String),
    /// It no longer holds what the question described.
    Changed(PathBuf),
    /// There is data on it.
    Occupied(PathBuf, Vec<Signature>),
    /// The device is a quorum disk that these nodes are using.
    Living(PathBuf, Vec<String>),
    /// `--adopt` asserts that no node is running, but these nodes are.
    LivingAdopt(PathBuf, Vec<String>),
    /// The operator declined.
    Declined,
    /// The data read back differs from that written.
    Verify(PathBuf, String),
}

impl FormatError {
    /// The exit code (`cli::disk::qdisk`).
    pub fn exit(&self) -> Exit {
        match self {
            FormatError::Declined => Exit::No,
            FormatError::Usage(_) => Exit::Usage,
            FormatError::Config(_) => Exit::Config,
            FormatError::Find(error) => error.exit(),
            FormatError::Silent(_, error) => error.exit(),
            FormatError::LabelTaken(..)
            | FormatError::Disk(..)
            | FormatError::Verify(..)
            | FormatError::Unfit(..)
            | FormatError::DataDisk(..)
            | FormatError::Changed(..)
            | FormatError::Occupied(..)
            | FormatError::Living(..)
            | FormatError::LivingAdopt(..) => Exit::Device,
        }
    }
}

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FormatError::Usage(what) | FormatError::Config(what) => f.write_str(what),
            FormatError::Find(error) => write!(f, "{error}"),
            FormatError::Silent(path, error) => write!(f, "{}: {error}; nothing was written", path.display()),
            FormatError::LabelTaken(path, label, other) => {
                write!(
                    f,
                    "{}: {} is already a quorum disk `{label}` of this cluster, ",
                    path.display(),
                    other.display()
                )?;
                f.write_str("and nodes refuse a duplicate label; nothing was written. Use another label, or --force")
            }
            FormatError::Disk(path, error) | FormatError::Unfit(path, error) => {
                write!(f, "{}: {error}", path.display())
            }
            FormatError::DataDisk(path, name) => {
                write!(f, "{}: this would overwrite the data disk {name} of the configuration; ", path.display())?;
                f.write_str("nothing was written. The quorum disk needs a disk or a partition of its own")
            }
            FormatError::Occupied(path, found) => {
                write!(f, "{}: holds ", path.display())?;
                for (position, signature) in found.iter().enumerate() {
                    write!(f, "{}{signature}", if position > 0 { " and " } else { "" })?;
                }
                f.write_str("; nothing was written. --force overwrites it")
            }
            FormatError::Living(path, nodes) => {
                write!(f, "{}: is a quorum disk in use: {} ", path.display(), nodes.join(", "))?;
                f.write_str("wrote to it just now; nothing was written. Stop the cluster first, or use --force")
            }
            FormatError::LivingAdopt(path, nodes) => {
                write!(f, "{}: --adopt means that no node is running, but {} ", path.display(), nodes.join(", "))?;
                f.write_str("wrote to it just now; nothing was written. Stop them, or omit --adopt")
            }
            FormatError::Changed(path) => {
                write!(f, "{}: something has written to it since it was examined; nothing was written", path.display())
            }
            FormatError::Declined => f.write_str("nothing was written"),
            FormatError::Verify(path, what) => {
                write!(f, "{}: the data read back differs from that written: {what}; do not use it", path.display())
            }
        }
    }
}

impl std::error::Error for FormatError {}

impl Wanted {
    /// Takes the parameters from the configuration. An option overrides its device.
    pub fn from_command(command: &FormatCommand) -> Result<Wanted, FormatError> {
        let config = load(&command.config)?;
        let Some(qdisk) = &config.qdisk else {
            return Err(FormatError::Usage(format!("{} has no [qdisk] section; add one", command.config.display())));
        };
        // The build of an image replaces this key, so no node would accept the disk.
        if qdisk.signing_key == EXAMPLE_SIGNING_KEY {
            return Err(FormatError::Config(format!(
                "{}: qdisk.signing_key is the public signing key of the example files. Write your own `key` and \
                 `signing_key`, and give the nodes that file",
                command.config.display()
            )));
        }
        // A disk has no label before it is formatted.
        if command.device.is_none() && qdisk.device.starts_with("label:") {
            return Err(FormatError::Usage(
                "the configuration finds the disk by its label, which it does not have yet; use --device".into(),
            ));
        }
        let device = command.device.as_deref().unwrap_or(&qdisk.device);
        let device = find(device, &[], command.timeout()).map_err(FormatError::Find)?;
        if let Some(data) = config.data.iter().find(|data| overlaps(&device, &data.device)) {
            return Err(FormatError::DataDisk(device, data.device.as_str().into()));
        }
        if let Some(label) = &command.label
            && qdisk.label != label.as_str()
        {
            return Err(FormatError::Usage(format!(
                "the nodes would refuse a disk with the label `{label}`, because {} has `{}` as qdisk.label. Use that \
                 label, or change the file",
                command.config.display(),
                qdisk.label
            )));
        }
        let header = Header {
            cluster: config.id,
            cluster_name: config.name.clone(),
            label: qdisk.label.clone(),
            uuid: new_uuid()?,
            disk_interval_ms: config.timing.disk_interval_ms,
            created_s: SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()),
            host: this_host(),
            adopted: command.adopt,
        };
        header.check().map_err(|field| FormatError::Usage(format!("`{field}` is empty, zero or not printable")))?;
        let expect = Expect::of(&config).expect("the configuration has a quorum disk");
        Ok(Wanted { device, file_sector: 512, header, expect, force: command.force })
    }
}

/// Does the device share blocks with the disk of this name? An emulated disk is named relative to an unknown directory.
fn overlaps(device: &Path, name: &str) -> bool {
    device.ends_with(name) || matches!(boot::resolve_device(name), Ok(Some(path)) if scan::overlap(device, &path))
}

/// Formats the quorum disk. `ask` gets a description of the consequences, and returns whether to continue.
pub fn format(wanted: &Wanted, ask: impl FnOnce(&str) -> bool) -> Result<Formatted, FormatError> {
    let disk = |error| FormatError::Disk(wanted.device.clone(), error);
    let file =
        BlockFile::open_with_sector(&wanted.device, Access::Exclusive, wanted.file_sector).map_err(
            |error| match error {
                BlockError::NotADisk => FormatError::Unfit(wanted.device.clone(), error),
                error => disk(error),
            },
        )?;
    let unit = file.unit().map_err(|error| FormatError::Unfit(wanted.device.clone(), error))?;
    let first = Contents::read(&file).map_err(disk)?;
    let nodes = if first.area.is_ours() { watch(&file, unit, &first.area).map_err(disk)? } else { NodeSet::EMPTY };
    refuse(wanted, &first.found, &describe(nodes, &first.area, unit))?;
    if !ask(&question(wanted, &file, &first, nodes)) {
        return Err(FormatError::Declined);
    }
    // The answer may have taken hours, in which other machines could use the disk.
    let last = Contents::read(&file).map_err(disk)?;
    let writers = if last.area.is_ours() { first.area.changed(&last.area) } else { NodeSet::EMPTY };
    if last.found != first.found || last.is_unknown() != first.is_unknown() || !writers.is_subset(nodes) {
        return Err(FormatError::Changed(wanted.device.clone()));
    }
    write(wanted, &file, unit, last.in_tail).map_err(disk)?;
    verify(wanted, &file, unit)?;
    Ok(Formatted { wanted: wanted.clone(), had_unknown_data: last.is_unknown(), overwritten: last.found })
}

/// The contents of a disk at one moment.
struct Contents {
    found: Vec<Signature>,
    /// A signature is at the end of the disk, which formatting would otherwise leave intact.
    in_tail: bool,
    area: Area,
}

impl Contents {
    fn read(file: &BlockFile) -> Result<Contents, BlockError> {
        let ((mut found, in_tail), area) = (scan::signatures(file)?, Area::read_ours(file)?);
        if area.is_ours() && !found.contains(&Signature::Quorate) {
            // The header was wiped, but the promises in the slots may still be needed.
            found.push(Signature::Quorate);
        }
        Ok(Contents { found, in_tail, area })
    }

    /// Is it neither blank nor recognized?
    fn is_unknown(&self) -> bool {
        self.found.is_empty() && self.area.records.iter().any(|&byte| byte != 0)
    }
}

/// The nodes that write to the disk while it is watched.
fn watch(file: &BlockFile, unit: Unit, before: &Area) -> Result<NodeSet, BlockError> {
    let interval_ms = match header::decode(first_record(&before.head), unit) {
        Ok(header) => header.disk_interval_ms.min(INTERVAL_MS_MAX),
        Err(_) => INTERVAL_MS_DEFAULT,
    };
    let mut alive = NodeSet::EMPTY;
    for _ in 0..INTERVALS_WATCHED {
        std::thread::sleep(Duration::from_millis(interval_ms.into()));
        alive = alive.union(before.changed(&Area::read_ours(file)?));
    }
    Ok(alive)
}

/// Describes running nodes from their slots.
fn describe(nodes: NodeSet, area: &Area, unit: Unit) -> Vec<String> {
    let header = header::decode(first_record(&area.head), unit).ok();
    let image = header.as_ref().map(|header| image(area, header));
    let describe = |node: crate::base::NodeId| {
        let slot = image.as_ref().and_then(|image| image.slots[node.index()].valid());
        let of = header.as_ref().map(|header| format!(" of cluster {}", header.cluster_name)).unwrap_or_default();
        match slot {
            Some(slot) => format!("node {node}{of} (incarnation {}, write {})", slot.incarnation, slot.sequence),
            None => format!("node {node}{of}"),
        }
    };
    nodes.iter().map(describe).collect()
}

/// Refuses the label if another disk of the same cluster already uses it.
pub fn refuse_taken_label(wanted: &Wanted, others: &[Found]) -> Result<(), FormatError> {
    let taken = |other: &&Found| {
        matches!(&other.kind, Kind::Quorate(theirs)
            if theirs.cluster == wanted.header.cluster && theirs.label == wanted.header.label)
            && !scan::same_disk(&other.path, &wanted.device)
    };
    match others.iter().find(taken) {
        Some(other) if !wanted.force => {
            Err(FormatError::LabelTaken(wanted.device.clone(), wanted.header.label.to_string(), other.path.clone()))
        }
        _ => Ok(()),
    }
}

fn refuse(wanted: &Wanted, found: &[Signature], living: &[String]) -> Result<(), FormatError> {
    // `--force` cannot override this: booting nodes would count the disk while running ones have quorum without it.
    if wanted.header.adopted && !living.is_empty() {
        return Err(FormatError::LivingAdopt(wanted.device.clone(), living.to_vec()));
    }
    if wanted.force {
        return Ok(());
    }
    if !living.is_empty() {
        return Err(FormatError::Living(wanted.device.clone(), living.to_vec()));
    }
    if !found.is_empty() {
        return Err(FormatError::Occupied(wanted.device.clone(), found.to_vec()));
    }
    Ok(())
}

fn question(wanted: &Wanted, file: &BlockFile, contents: &Contents, nodes: NodeSet) -> String {
    let mut text = format!(
        "{}: {} MiB will become the quorum disk `{}` of cluster {}.\n",
        wanted.device.display(),
        file.disk_bytes() >> 20,
        wanted.header.label,
        wanted.header.cluster_name
    );
    for signature in &contents.found {
        text += &format!("It holds {signature}, which will be destroyed.\n");
    }
    if contents.is_unknown() {
        text += "It is not empty: unknown data will be destroyed.\n";
    }
    if !nodes.is_empty() {
        text += &format!("It is IN USE by nodes {nodes}: they lose its votes at once.\n");
    }
    if wanted.header.adopted {
        text += "You confirm that no node of this cluster is running anywhere (--adopt).\n";
    }
    if let Some(need) = file.unit().ok().map(|unit| unit.whole_bytes() as u64).filter(|need| file.disk_bytes() < *need)
    {
        let need = need.div_ceil(1024);
        text +=
            &format!("It is too small to store configurations for nodes with older images, which takes {need} KiB.\n");
    }
    if !file.is_direct() {
        text += "Its file system does not support O_DIRECT: use it for tests on one host only.\n";
    }
    text
}

/// Wipes the old header first and writes the new one last, so that an interruption leaves no valid quorum disk.
fn write(wanted: &Wanted, file: &BlockFile, unit: Unit, wipe_tail: bool) -> Result<(), BlockError> {
    let zeros = AlignedBuf::zeroed(ZEROS_BYTES);
    let wipe = |from: u64, end: u64| {
        let mut starts = (from..end).step_by(ZEROS_BYTES);
        starts.try_for_each(|at| file.write_at(&zeros[..(end - at).min(ZEROS_BYTES as u64) as usize], at))
    };
    wipe(0, unit.bytes() as u64)?;
    wipe(0, unit.area_bytes() as u64)?;
    let whole = unit.whole_bytes() as u64;
    if file.disk_bytes() >= whole {
        wipe(unit.area_bytes() as u64, whole)?;
    }
    if wipe_tail {
        let sector = u64::from(file.sector_bytes());
        let end = file.disk_bytes() / sector * sector;
        // On a small disk the end may overlap the slots, where nodes may be writing again.
        wipe((end - PROBE_BYTES as u64).max(unit.area_bytes() as u64), end)?;
    }
    let mut record = AlignedBuf::zeroed(unit.bytes());
    let bytes: &mut [u8; RECORD_BYTES] = record.first_chunk_mut().expect("a unit is never smaller than a record");
    header::encode(&wanted.header, unit, bytes);
    record::sign(bytes, &wanted.expect.key);
    file.write_at(&record, 0)
}

fn verify(wanted: &Wanted, file: &BlockFile, unit: Unit) -> Result<(), FormatError> {
    let fail = |what: String| FormatError::Verify(wanted.device.clone(), what);
    let area = Area::read_ours(file).map_err(|error| FormatError::Disk(wanted.device.clone(), error))?;
    match header::decode(first_record(&area.head), unit) {
        Ok(header) if header == wanted.header => {}
        Ok(_) => return Err(fail("a different header; someone else is formatting it too".into())),
        Err(error) => return Err(fail(error.to_string())),
    }
    if header::identify(first_record(&area.head), unit, &wanted.expect).is_err() {
        return Err(fail("an agent would refuse its header".into()));
    }
    let (image, unit) = (image(&area, &wanted.header), Unit::SMALLEST);
    let blank = |node: &crate::base::NodeId| {
        let records = [unit.slot_offset(*node, 0), unit.slot_offset(*node, 1)];
        records.iter().all(|&at| record::is_blank(first_record(&area.records[at..])))
    };
    // After a forced format, running nodes write valid slots until they read the new header. Any other record is an
    // error.
    let running = |node: &crate::base::NodeId| matches!(image.slots[node.index()], SlotRead::Valid(_)) && wanted.force;
    let odd: NodeSet = NodeSet(u64::MAX).iter().filter(|node| !blank(node)).filter(|node| !running(node)).collect();
    odd.is_empty().ok_or_else(|| fail(format!("records of nodes {odd} are not empty")))
}

fn load(path: &Path) -> Result<Box<Cluster>, FormatError> {
    let loaded = load_and_warn(path).map_err(|(_, why)| FormatError::Config(why))?;
    Ok(loaded.cluster)
}

fn new_uuid() -> Result<u128, FormatError> {
    use std::io::Read;
    let mut bytes = [0; 16];
    std::fs::File::open("/dev/urandom")
        .and_then(|mut random| random.read_exact(&mut bytes))
        .map_err(|error| FormatError::Usage(format!("cannot make a uuid: /dev/urandom: {error}")))?;
    // 0 stands for "no disk".
    Ok(u128::from_le_bytes(bytes).max(1))
}

/// The printable part of the host name, truncated to fit the header field.
fn this_host() -> heapless::String<{ header::HOST_BYTES_MAX }> {
    let name = rustix::system::uname();
    let mut host = heapless::String::new();
    for letter in name.nodename().to_bytes().iter().filter(|byte| byte.is_ascii_graphic()) {
        if host.push(*letter as char).is_err() {
            break;
        }
    }
    host
}
