//! The two formats of the compiled configuration.

use quorate::base::DiskSet;
use quorate::base::NodeId;
use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::cluster::Settings;
use quorate::config::schema::text;
use quorate::config::wwid::GivenUp;
use quorate::config::{Cluster, Format, blob, change, show};

const PINNED: &str = include_str!("../../data/samples/pinned.toml");
const UNIT: &str = "{ kind = 'unit', unit = 'db.service' }";
const EXPORTER: &str = "{ kind = 'unit', unit = 'exporter.service', optional = true }";

fn pinned() -> Cluster {
    text::cluster(PINNED).unwrap()
}

fn with_resources(resources: &[&str]) -> Result<Cluster, String> {
    let service = format!("\n[[service]]\nname = 'new'\nresource = [{}]\n", resources.join(", "));
    text::cluster(&format!("{PINNED}{service}")).map_err(|error| error.what)
}

fn encoded(cluster: &Cluster) -> Result<Vec<u8>, String> {
    blob::encode(cluster, &mut [0; BLOB_BYTES_MAX]).map(<[u8]>::to_vec).map_err(|error| error.to_string())
}

fn shown(cluster: &Cluster) -> String {
    let mut shown = String::new();
    show::toml(cluster, &mut shown).unwrap();
    shown
}

/// The number is what quorate 0.2.0 computes.
#[test]
fn the_stamp_is_that_of_the_last_release_in_both_formats() {
    for format in [Format::Two, Format::Three] {
        assert_eq!(Settings::from_cluster(&Cluster { format, ..pinned() }).stamp().digest, 0x7939_7827);
    }
}

#[test]
fn a_file_has_format_2_unless_it_asks_for_more() {
    assert_eq!(encoded(&pinned()).unwrap()[4], 2);
    let text = shown(&pinned());
    assert!(!text.contains("format") && !text.contains("optional"), "{text}");
    let asked = text::cluster(&PINNED.replace("[cluster]", "[cluster]\nformat = 3")).unwrap();
    for cluster in [asked, with_resources(&[UNIT, EXPORTER]).unwrap()] {
        let bytes = encoded(&cluster).unwrap();
        assert_eq!((bytes[4], blob::decode(&bytes).as_ref()), (3, Ok(&cluster)));
        assert!(shown(&cluster).contains("\nformat = 3\n"));
    }
}

#[test]
fn format_2_never_drops_a_setting() {
    let cluster = Cluster { format: Format::Two, ..with_resources(&[UNIT, EXPORTER]).unwrap() };
    assert!(encoded(&cluster).unwrap_err().contains("format 2 has no setting `optional`"));
}

#[test]
fn nodes_that_disagree_about_optional_do_not_vote_together() {
    let stamp = |last: &str| Settings::from_cluster(&with_resources(&[UNIT, last]).unwrap()).stamp();
    assert_ne!(stamp(EXPORTER), stamp(&EXPORTER.replace("true", "false")));
}

#[test]
fn only_the_last_daemons_of_a_service_can_be_optional() {
    assert!(shown(&with_resources(&[UNIT, EXPORTER]).unwrap()).contains("\noptional = true\n"));
    for (resources, why) in [
        (&[EXPORTER][..], "all resources of the service are optional"),
        (&[EXPORTER, UNIT], "the service needs resource 2"),
        (&[UNIT, "{ kind = 'port', port = 4711, optional = true }"], "only an agent, a program or a unit"),
        (&[UNIT, "{ kind = 'program', program = '/p', exclusive = true, optional = true }"], "is exclusive"),
        (&[UNIT, "{ kind = 'agent', agent = 'heartbeat:VirtualDomain', optional = true }"], "is exclusive"),
    ] {
        let refusal = with_resources(resources).unwrap_err();
        assert!(refusal.contains(".optional: ") && refusal.contains(why), "{refusal}");
    }
}

#[test]
fn remembered_wwids_need_format_3_and_are_in_no_stamp() {
    let mut cluster = pinned();
    let stamp = Settings::from_cluster(&cluster).stamp();
    cluster.given_up = Some(GivenUp::default());
    assert!(encoded(&cluster).unwrap_err().contains("format 2 has no setting `given_up`"));
    cluster.data[0].wwid = "naa.60".try_into().ok();
    assert!(encoded(&cluster).unwrap_err().contains("format 2 has no setting `wwid`"));
    cluster.format = Format::Three;
    assert_eq!(Settings::from_cluster(&cluster).stamp(), stamp);
    assert!(shown(&cluster).contains("\ngiven_up = []\n") && shown(&cluster).contains("\nwwid = \"naa.60\"\n"));
}

#[test]
fn a_disk_that_was_given_up_is_not_taken_again_and_no_other_is_listed() {
    let with = |given_up: &str, disks: &[&str]| {
        let disks: String = disks.iter().map(|disk| format!("[[data]]\n{disk}\n")).collect();
        let (key, node) = ("ab".repeat(32), "[[node]]\nid = 1\nname = 'n'\naddresses = ['10.0.0.1']\n");
        let file = format!("[cluster]\nname = 'c'\nkey = '{key}'\ngiven_up = [{given_up}]\n{node}{disks}");
        text::cluster(&file).map_err(|error| error.what)
    };
    let (kept, named, bound) =
        ("device = 'lun:0'", "device = 'wwid:naa.61-part1'", "device = 'lun:1'\nwwid = 'naa.61'");
    for disk in [named, bound] {
        assert!(with("'naa.61'", &[kept, disk]).unwrap_err().contains("naa.61 was given up"));
        assert_eq!(change::step(&with("", &[kept, disk]).unwrap(), &with("'naa.61'", &[kept]).unwrap()), Ok(()));
    }
    let refusal = change::step(&with("", &[kept]).unwrap(), &with("'naa.61'", &[kept]).unwrap()).unwrap_err();
    assert_eq!(refusal.path, "cluster.given_up");
    let (before, remembered) = (with("", &[kept, bound]).unwrap(), with("'naa.61'", &[kept]).unwrap());
    let silent = Cluster { given_up: None, ..remembered.clone() };
    let (none, second) = (DiskSet::EMPTY, DiskSet::of(1));
    assert_eq!(change::remembers_given_up(&before, &silent, none), Ok(()));
    assert_eq!(change::remembers_given_up(&before, &remembered, second), Ok(()));
    assert!(change::remembers_given_up(&before, &silent, second).is_err());
    assert!(change::remembers_given_up(&remembered, &silent, none).is_err());
    assert_eq!(change::remembers_given_up(&remembered, &with("", &[kept]).unwrap(), none), Ok(()));
    assert!(with("", &[named, bound]).unwrap_err().contains("data[1] is the same disk"));
    assert!(with("'t10.ATA'", &[kept]).unwrap_err().contains("not an NAA or EUI"));
}

#[test]
fn a_cluster_does_not_go_back_but_a_node_with_a_newer_image_follows_it() {
    let (before, me) = (Cluster { format: Format::Three, ..pinned() }, NodeId::new(1).unwrap());
    let after = Cluster { version: before.version + 1, ..pinned() };
    assert_eq!(change::allowed(&before, &after, me).unwrap_err().path, "cluster.format");
    assert_eq!(change::may_catch_up(&before, &after, me, None), Ok(()));
}
