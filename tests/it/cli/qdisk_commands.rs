//! `quorate qdisk format` and the block driver, on files that stand in for disks with sectors of 512 and 4096 bytes.

use std::assert_matches;
use std::fs;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;

use crate::support::samples::*;
use crate::support::text::example_with_signing_key;
use quorate::api::Exit;
use quorate::base::NodeSet;
use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::cli::disk::qdisk::{Extent, Kind, read_here};
use quorate::cli::disk::qdisk::{FormatCommand, FormatError, Found, Wanted, format, refuse_taken_label};
use quorate::config::blob;
use quorate::config::schema::text;
use quorate::disk::{DiskError, Header, HeaderFault, Image, Signature, SlotRead, Unit};
use quorate::drv::disk::block::{Access, AlignedBuf, BlockError, BlockFile, Doing};
use quorate::drv::disk::qdisk::Qdisk;

const DISK_BYTES: usize = 2 << 20;

/// A file that is removed when this is dropped.
struct Disk(PathBuf);

impl Disk {
    fn new(name: &str, bytes: usize) -> Disk {
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("qdisk-{name}-{}", std::process::id()));
        fs::write(&path, vec![0; bytes]).unwrap();
        Disk(path)
    }

    fn holding(name: &str, at: usize, bytes: &[u8]) -> Disk {
        let disk = Disk::new(name, DISK_BYTES);
        disk.put(at, bytes);
        disk
    }

    fn put(&self, at: usize, bytes: &[u8]) {
        let mut content = fs::read(&self.0).unwrap();
        content[at..at + bytes.len()].copy_from_slice(bytes);
        fs::write(&self.0, content).unwrap();
    }

    fn wanted(&self, sector: u32) -> Wanted {
        let header = Header { disk_interval_ms: 30, ..header() };
        Wanted {
            device: self.0.clone(),
            file_sector: sector,
            header,
            expect: quorate::disk::Expect { disk_interval_ms: 30, ..expect(NodeSet::EMPTY) },
            force: false,
        }
    }

    fn driver(&self, sector: u32, nodes: NodeSet) -> Qdisk {
        let expect = quorate::disk::Expect { disk_interval_ms: 30, ..expect(nodes) };
        Qdisk::on(BlockFile::open_with_sector(&self.0, Access::Write, sector).unwrap(), expect).unwrap()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[test]
fn buffers_are_aligned() {
    for len in [0, 1, 1024, 4096, 100_000] {
        let buf = AlignedBuf::zeroed(len);
        assert_eq!((buf.len(), buf.as_ptr().align_offset(4096)), (len, 0));
    }
}

#[test]
fn format_write_and_read_back() {
    for sector in [512, 4096] {
        let disk = Disk::new(&format!("whole-{sector}"), DISK_BYTES);
        let wanted = disk.wanted(sector);
        format(&wanted, |_| true).unwrap();
        let mut driver = disk.driver(sector, nodes(&[1, 2, 64]));
        let mut image = Box::new(Image::empty());
        driver.read_image(&mut image).unwrap();
        assert_eq!(image.header.unwrap().uuid, wanted.header.uuid);
        assert!(image.slots.iter().all(|slot| *slot == SlotRead::Empty));
        for written in [slot(1, 6), slot(1, 7), slot(64, 3)] {
            driver.write_slot(&written).unwrap();
        }
        driver.read_image(&mut image).unwrap();
        assert_eq!(image.slots[0], SlotRead::Valid(slot(1, 7)));
        assert_eq!(image.slots[63], SlotRead::Valid(slot(64, 3)));
        // Both copies are at the offsets of the layout.
        let unit = Unit::of_sector(sector).unwrap();
        let content = fs::read(&disk.0).unwrap();
        assert_eq!(&content[unit.slot_offset(node(1), 0)..][..4], b"QSLT");
        assert_eq!(&content[unit.slot_offset(node(1), 1)..][..4], b"QSLT");
        assert_eq!(content[unit.slot_offset(node(64), 0)], 0);
    }
}

#[test]
fn another_sector_size_is_detected() {
    let disk = Disk::new("sector", DISK_BYTES);
    format(&disk.wanted(4096), |_| true).unwrap();
    let mut image = Box::new(Image::empty());
    disk.driver(512, nodes(&[1])).read_image(&mut image).unwrap();
    assert_eq!(image.header, Err(HeaderFault::OtherSettings));
}

#[test]
fn known_signatures_are_refused_without_force() {
    // ext2, ext3 and ext4 differ in two features: journal (compatible, 4) and extents (incompatible, 0x40).
    let ext = |compatible: u8, incompatible: u8| {
        let mut block = [0; 104];
        block[56..58].copy_from_slice(&[0x53, 0xef]);
        block[92] = compatible;
        block[96] = incompatible;
        block.to_vec()
    };
    let mut rhcs = vec![0x1e, 0xbb, 0xde, 0x00];
    rhcs.resize(32, 0);
    rhcs.extend([0xeb, 0x7a, 0x62, 0xc2]);
    let mut mbr = vec![0; 512 - 446];
    mbr[4] = 0x83;
    mbr[64..].copy_from_slice(&[0x55, 0xaa]);
    let v100 = (DISK_BYTES - 8192) & !4095;
    let md = [0xfc, 0x4e, 0x2b, 0xa9];
    let cases: Vec<(usize, Vec<u8>, Signature)> = vec![
        (1024, ext(0, 2), Signature::Ext2),
        (1024, ext(4, 2), Signature::Ext3),
        (1024, ext(4, 0x42), Signature::Ext4),
        (0, b"XFSB".to_vec(), Signature::Xfs),
        (65600, b"_BHRfS_M".to_vec(), Signature::Btrfs),
        (65536, vec![1, 0x16, 0x19, 0x70, 0, 0, 0, 1], Signature::Gfs2),
        (2048, b"OCFSV2".to_vec(), Signature::Ocfs2),
        (3, b"NTFS    ".to_vec(), Signature::Ntfs),
        (3, b"EXFAT   ".to_vec(), Signature::ExFat),
        (82, b"FAT32   ".to_vec(), Signature::Fat),
        (32769, b"CD001".to_vec(), Signature::Iso9660),
        (4086, b"SWAPSPACE2".to_vec(), Signature::Swap),
        (4086, b"SWAP-SPACE".to_vec(), Signature::Swap),
        (4086, b"S1SUSPEND".to_vec(), Signature::Swap),
        (0, b"LUKS\xba\xbe".to_vec(), Signature::Luks),
        (512, b"LABELONE".to_vec(), Signature::Lvm2),
        (4096, md.to_vec(), Signature::MdRaid),
        (v100, md.to_vec(), Signature::MdRaid),
        (DISK_BYTES - 65536, md.to_vec(), Signature::MdRaid),
        (32, b"ORCLDISK".to_vec(), Signature::OracleAsm),
        (DISK_BYTES - 131_072 + 4096, vec![0x0c, 0xb1, 0xba, 0, 0, 0, 0, 0], Signature::Zfs),
        (512, b"EFI PART".to_vec(), Signature::Gpt),
        (DISK_BYTES - 512, b"EFI PART".to_vec(), Signature::Gpt),
        (446, mbr, Signature::Mbr),
        (0, rhcs, Signature::RhcsQdisk),
        (0, b"SBD_SBD_".to_vec(), Signature::Sbd),
        (0, vec![0x10, 0x20, 0x21, 0x12], Signature::Sanlock),
    ];
    for (at, bytes, signature) in cases {
        let disk = Disk::holding("foreign", at, &bytes);
        let mut wanted = disk.wanted(512);
        let before = fs::read(&disk.0).unwrap();
        let error = format(&wanted, |_| panic!("must be refused before prompting")).unwrap_err();
        assert_matches!(&error, FormatError::Occupied(_, found) if found == &[signature], "{signature}: {error:?}");
        assert!(error.to_string().contains(&signature.to_string()) && error.to_string().contains("--force"));
        assert_eq!(error.exit(), Exit::Device);
        assert!(fs::read(&disk.0).unwrap() == before, "a refusal writes nothing");
        wanted.force = true;
        format(&wanted, |question| question.contains(&signature.to_string())).unwrap();
        // All old signatures are gone, including those at the end of the disk. Only our own is left.
        wanted.force = false;
        let again = format(&wanted, |_| true).unwrap_err();
        assert_matches!(&again, FormatError::Occupied(_, found) if found == &[Signature::Quorate]);
    }
}

#[test]
fn a_quorum_disk_in_use_is_refused_with_the_names_of_its_nodes() {
    let disk = Disk::new("living", DISK_BYTES);
    let mut wanted = disk.wanted(512);
    // Long enough for a write on a busy machine.
    wanted.header.disk_interval_ms = 100;
    wanted.expect.disk_interval_ms = 100;
    format(&wanted, |_| true).unwrap();
    std::thread::scope(|scope| {
        let (stop, stopped) = mpsc::channel::<()>();
        let (sender, incarnations) = mpsc::channel();
        let disk = &disk;
        scope.spawn(move || {
            let mut driver = disk.driver(512, nodes(&[2, 5]));
            driver.write_slot(&slot(5, 1)).unwrap();
            // Writes repeatedly, like a running node.
            for sequence in 1.. {
                driver.write_slot(&slot(2, sequence)).unwrap();
                let _ = sender.send(());
                if stopped.recv_timeout(Duration::from_millis(5)) != Err(mpsc::RecvTimeoutError::Timeout) {
                    break;
                }
            }
        });
        incarnations.recv().expect("it writes");
        let error = format(&wanted, |_| true).unwrap_err();
        let text = error.to_string();
        let named = matches!(&error, FormatError::Living(_, nodes) if nodes.len() == 1);
        // Even --force does not permit --adopt, by which the operator claims that no node is running.
        wanted.force = true;
        wanted.header.adopted = true;
        let adopt = format(&wanted, |_| true).unwrap_err();
        wanted.header.adopted = false;
        let mut question = String::new();
        let declined = format(&wanted, |text| {
            question = text.to_string();
            false
        });
        let forced = format(&wanted, |_| true);
        drop(stop);
        assert!(named && text.contains("node 2 of cluster alpha (incarnation 1795000002"), "{text}");
        assert_matches!(adopt, FormatError::LivingAdopt(..), "{adopt}");
        assert!(question.contains("IN USE by nodes 2"), "{question}");
        assert_eq!(declined.unwrap_err().exit(), Exit::No);
        forced.unwrap();
    });
    // Without its header the disk still counts as occupied. As no node writes to it any more, --force may adopt it.
    disk.put(0, &[0; 2048]);
    disk.driver(512, nodes(&[2])).write_slot(&slot(2, 100_000)).unwrap();
    wanted.force = false;
    let error = format(&wanted, |_| true).unwrap_err();
    assert_matches!(&error, FormatError::Occupied(_, found) if found == &[Signature::Quorate], "{error}");
    wanted.force = true;
    wanted.header.adopted = true;
    format(&wanted, |_| true).unwrap();
}

#[test]
fn a_disk_that_comes_into_use_during_the_question_is_refused() {
    let disk = Disk::new("meanwhile", DISK_BYTES);
    let mut wanted = disk.wanted(512);
    let error = format(&wanted, |_| {
        disk.put(4086, b"SWAPSPACE2");
        true
    });
    assert_matches!(error, Err(FormatError::Changed(..)));
    wanted.force = true;
    format(&wanted, |_| true).unwrap();
    let error = format(&wanted, |_| disk.driver(512, nodes(&[2])).write_slot(&slot(2, 1)).is_ok());
    assert_matches!(error, Err(FormatError::Changed(..)));
}

#[test]
fn unknown_data_is_reported_also_without_a_question() {
    let disk = Disk::holding("unknown", 0, &[0x5a; 8192]);
    let formatted = format(&disk.wanted(512), |_| true).unwrap().to_string();
    assert!(formatted.ends_with("overwritten: unknown data"), "{formatted}");
}

#[test]
fn unsuitable_disks_are_refused() {
    let small = Disk::new("small", 258 * 1024 - 512);
    let error = format(&small.wanted(512), |_| true).unwrap_err();
    assert_matches!(error, FormatError::Unfit(_, BlockError::TooSmall { need: 264_192, .. }), "{error}");
    let fits = Disk::new("fits", 258 * 1024);
    assert!(format(&fits.wanted(4096), |_| true).is_err());
    assert!(format(&fits.wanted(512), |_| true).is_ok());
    let odd = format(&Disk::new("odd", DISK_BYTES).wanted(520), |_| true).unwrap_err();
    assert_matches!(odd, FormatError::Unfit(_, BlockError::Sector(520)), "{odd}");
    for path in ["/dev/null", "/", "/nonexistent/disk"] {
        let wanted = Wanted { device: path.into(), ..fits.wanted(512) };
        let error = format(&wanted, |_| true).unwrap_err();
        assert!(error.to_string().starts_with(path), "{error}");
        assert_eq!(error.exit(), Exit::Device, "{error}");
    }
    let absent = BlockFile::open("/nonexistent/disk".as_ref(), Access::Read).unwrap_err();
    assert_eq!(DiskError::from(absent), DiskError::Absent);
    let refused = BlockError::Os { doing: Doing::Write, at: 1024, errno: rustix::io::Errno::BADE.raw_os_error() };
    assert_eq!(DiskError::from(refused), DiskError::Conflict);
    assert!(refused.to_string().ends_with("; a SCSI reservation blocks writes from this machine"), "{refused}");
}

#[test]
fn a_missing_o_direct_is_reported() {
    // Newer kernels support O_DIRECT on tmpfs. Formatting must work in both cases, and the prompt must say which one it
    // is.
    let path = PathBuf::from(format!("/dev/shm/quorate-test-{}", std::process::id()));
    fs::write(&path, vec![0; DISK_BYTES]).unwrap();
    let disk = Disk(path);
    let direct = BlockFile::open(&disk.0, Access::Read).unwrap().is_direct();
    let mut question = String::new();
    format(&disk.wanted(512), |text| {
        question = text.to_string();
        true
    })
    .unwrap();
    assert_eq!(question.contains("O_DIRECT"), !direct);
}

#[test]
fn options_override_the_configuration() {
    // A LUN would be resolved at once, and this machine has none.
    let text = example_with_signing_key().replace("lun:1", "/dev/sdb");
    let cluster = text::cluster(&text).unwrap();
    let mut buffer = [0; BLOB_BYTES_MAX];
    let config = Disk::new("config", 0);
    fs::write(&config.0, blob::encode(&cluster, &mut buffer).unwrap()).unwrap();
    let command = || FormatCommand { config: config.0.clone(), ..FormatCommand::default() };
    let wanted = Wanted::from_command(&command()).unwrap();
    let Header { cluster: id, cluster_name, label, disk_interval_ms, .. } = wanted.header;
    assert_eq!((id.0, cluster_name.as_str(), label.as_str()), (25554, "my-cluster", "myqdisk"));
    assert_eq!((disk_interval_ms, wanted.device), (500, "/dev/sdb".into()));
    let other = FormatCommand { device: Some("/dev/x".into()), ..command() };
    assert_eq!(Wanted::from_command(&other).unwrap().device.to_str(), Some("/dev/x"));
    let lun = FormatCommand { device: Some("lun:987654".into()), ..other };
    let error = Wanted::from_command(&lun).unwrap_err();
    assert_eq!((error.exit(), error.to_string()), (Exit::Device, "lun:987654: no SCSI disk has this LUN".into()));
    config.put(20, b"rot");
    let error = Wanted::from_command(&command()).unwrap_err();
    assert!(error.to_string().contains("damaged"), "{error}");
    assert_eq!(error.exit(), Exit::Config);
    let absent = FormatCommand { config: "/nonexistent/config".into(), ..FormatCommand::default() };
    assert_eq!(Wanted::from_command(&absent).unwrap_err().exit(), Exit::Config);
}

#[test]
fn a_format_fails_if_an_agent_would_refuse_the_result() {
    let disk = Disk::new("refused-result", DISK_BYTES);
    let mut wanted = disk.wanted(512);
    wanted.header.disk_interval_ms += 1;
    assert_matches!(format(&wanted, |_| true), Err(FormatError::Verify(..)));
}

#[test]
fn a_data_disk_of_the_configuration_is_not_formatted() {
    let (data, config) = (Disk::new("data-disk", DISK_BYTES), Disk::new("data-config", 0));
    let link = Disk(data.0.with_extension("link"));
    std::os::unix::fs::symlink(&data.0, &link.0).unwrap();
    // The first name is short wherever the tests run; the second is that of an emulated disk.
    let open = fs::File::open(&data.0).unwrap();
    let path = format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&open));
    for (name, device) in [(path.as_str(), &link), (data.0.file_name().unwrap().to_str().unwrap(), &data)] {
        fs::write(&config.0, example_with_signing_key().replace("lun:0", name)).unwrap();
        let (config, device) = (config.0.clone(), Some(device.0.display().to_string()));
        let error = Wanted::from_command(&FormatCommand { config, device, force: true, ..FormatCommand::default() })
            .unwrap_err();
        assert!(error.exit() == Exit::Device && error.to_string().contains("the data disk"), "{error}");
    }
}

#[test]
fn the_label_of_another_disk_is_refused() {
    let (old, new) = (Disk::new("label-old", DISK_BYTES), Disk::new("label-new", DISK_BYTES));
    format(&old.wanted(512), |_| true).unwrap();
    let found = Found::of(old.0.clone(), &read_here(&old.0, Extent::Head).unwrap()).unwrap();
    let mut wanted = new.wanted(512);
    let error = refuse_taken_label(&wanted, std::slice::from_ref(&found)).unwrap_err();
    assert!(error.to_string().contains(&old.0.display().to_string()), "{error}");
    assert_eq!(error.exit(), Exit::Device);
    wanted.force = true;
    refuse_taken_label(&wanted, std::slice::from_ref(&found)).unwrap();
    // The same disk, another label and another cluster do not conflict.
    refuse_taken_label(&old.wanted(512), std::slice::from_ref(&found)).unwrap();
    wanted.force = false;
    wanted.header.label = "other".try_into().unwrap();
    refuse_taken_label(&wanted, std::slice::from_ref(&found)).unwrap();
    let wanted = Wanted { header: Header { cluster: quorate::base::ClusterId(9), ..header() }, ..new.wanted(512) };
    refuse_taken_label(&wanted, &[found]).unwrap();
}

#[test]
fn damaged_and_foreign_headers_are_distinguished() {
    let disk = Disk::new("kinds", DISK_BYTES);
    let what = |extent| Kind::of(&read_here(&disk.0, extent).unwrap()).unwrap_err();
    assert_eq!(what(Extent::Head), "no quorum disk: it begins with zeros, like a new disk");
    disk.put(0, b"what");
    let unknown = "no quorum disk: it begins with [77, 68, 61, 74, 00, 00, 00, 00], an unknown format";
    assert_eq!(what(Extent::Head), unknown);
    disk.put(0, b"XFSB");
    assert_eq!(what(Extent::Head), "no quorum disk; it holds an XFS file system");
    disk.put(0, &[0; 4]);
    format(&disk.wanted(512), |_| true).unwrap();
    disk.driver(512, nodes(&[2])).write_slot(&slot(2, 4)).unwrap();
    disk.put(100, b"rot");
    assert!(what(Extent::Head).contains("wrong checksum"));
    disk.put(0, &[0; 2048]);
    assert!(what(Extent::Whole).contains("header was wiped"));
}
