//! The text that `quorate service add`, `edit` and `remove` write. service_changes.rs runs the commands.

use quorate::admin::text::service_edits::{NewMount, ServiceEdits, Surroundings, without_service};
use quorate::admin::text::source::Source;
use quorate::config::schema::text;

const CLUSTER: &str = r#"# setup: service = web:/srv/web
[cluster]
name = "shop"
key = "0101010101010101010101010101010101010101010101010101010101010102"

[[data]]
device = "wwid:naa.b"

[[data]]
device = "wwid:naa.c"
"#;

const WEB: &str = r#"
# The shop's pages.
[[service]]
name = 'web'   # as in the ticket
restarts = 1_0

[[service.resource]]
kind = "address"
address = "10.0.0.50/24"  # www

# Its configuration is in git.
[[service.resource]]
kind = "unit"
unit = "apache2.service"
start_ms = 5000
"#;

const REST: &str = r#"
[[service]]
name = "mail"
apart_from = ["web"]
resource = [{ kind = "port", port = 25 }]

# The machines.
[[node]]
id = 1
name = "n1"
addresses = ["10.0.0.1"]

[[node]]
id = 2
name = "n2"
addresses = ["10.0.0.2"]
"#;

fn file() -> String {
    [CLUSTER, WEB, REST].concat()
}

/// The edits of these options, which have `; ` between them.
fn edits(options: &str) -> ServiceEdits {
    let mut edits = ServiceEdits::default();
    for (option, value) in options.split("; ").filter_map(|option| option.split_once(' ')) {
        let value = value.to_owned();
        match option {
            "rename" => edits.rename = Some(value),
            "nodes" => edits.nodes = Some(value),
            "check" => edits.check = Some(value),
            "before" => edits.before = Some(value),
            "requires" => edits.requires.push(value),
            "address" => edits.addresses.push(value),
            "port" => edits.ports.push(value),
            "unit" => edits.units.push(value),
            "agent" => edits.agents.push(value),
            "program" => edits.programs.push(value),
            "optional" => edits.optional.push(value),
            "replace" => edits.replace.push(value),
            "remove" => edits.remove.push(value),
            "set" => edits.set.push(value),
            "unset" => edits.unset.push(value),
            _ => panic!("there is no option {option}"),
        }
    }
    edits
}

fn apply(file: &str, service: &str, options: &str, mount: Option<&NewMount>) -> Result<String, String> {
    let with_prefix = |address: &str| format!("{}/24", address.trim_suffix("/24"));
    let around = Surroundings { cluster: &text::cluster(file).unwrap(), mount, with_prefix: &with_prefix };
    edits(options).apply(&Source(file.into()), service, &around).map(|source| source.0)
}

fn edited(service: &str, options: &str) -> String {
    apply(&file(), service, options, None).unwrap()
}

fn volume() -> NewMount {
    let (directory, device) = ("/srv/db".into(), "/dev/db_vg/data".into());
    NewMount { directory, device, group: Some("db_vg".into()), disks: vec!["wwid:naa.c".into()] }
}

/// The kinds of the resources of a service.
fn kinds(file: &str, name: &str) -> String {
    let service = text::cluster(file).unwrap().services.iter().find(|service| service.name == name).unwrap();
    service.kinds().map(|kind| kind.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_common_service_is_written_after_the_others() {
    let options = "unit postgresql@17-main; address 10.0.0.51; check /usr/bin/pg_isready -q; nodes 2,n1; \
                   set mount:remove=17/main/postmaster.pid; set failback=true";
    let db = r#"
[[service]]
name = "db"
disks = ["wwid:naa.c"]
nodes = ["n2", "n1"]
failback = true

[[service.resource]]
kind = "lvm"
group = "db_vg"

[[service.resource]]
kind = "mount"
device = "/dev/db_vg/data"
directory = "/srv/db"
options = "nosuid,nodev"
remove = ["17/main/postmaster.pid"]

[[service.resource]]
kind = "address"
address = "10.0.0.51/24"

[[service.resource]]
kind = "unit"
unit = "postgresql@17-main.service"
check = ["/usr/bin/pg_isready", "-q"]
"#;
    let once = apply(&file(), "db", options, Some(&volume())).unwrap();
    assert_eq!(once, file().replace("\n# The machines.", &format!("{db}\n# The machines.")));
    assert_eq!(apply(&once, "db", options, Some(&volume())).unwrap(), once);
    assert_eq!(without_service(&Source(once), "db").unwrap().0, file());
}

#[test]
fn a_service_that_may_use_other_disks_lists_none() {
    assert!(!apply(&file(), "db", "requires /storage", Some(&volume())).unwrap().contains("disks"));
    assert!(!apply(&file(), "web", "", Some(&volume())).unwrap().contains("disks"));
    let listed = edited("web", "set disks=data1");
    let both = r#"disks = ["wwid:naa.b", "wwid:naa.c"]"#;
    assert!(apply(&listed, "web", "", Some(&volume())).unwrap().contains(both));
}

#[test]
fn an_edit_changes_only_its_own_words() {
    for (options, old, new) in [
        ("replace 10.0.0.50=10.0.0.55", "0.50/24\"  # www", "0.55/24\"  # www"),
        ("replace apache2=nginx", "apache2.service", "nginx.service"),
        ("set unit:start_ms=7000; set restarts=10", "5000", "7000"),
        ("unset 2:start_ms", "start_ms = 5000\n", ""),
        ("unit apache2.service; address 10.0.0.50", "web", "web"),
    ] {
        assert_eq!(edited("web", options), file().replace(old, new), "{options}");
    }
    assert_eq!(edited("mail", "set 25:port=26"), file().replace("port = 25", "port = 26"));
    assert!(edited("mail", "port 26; remove 25").contains(r#"resource = [{ kind = "port", port = 26 }]"#));
    assert!(edited("web", "remove unit").contains("# Its configuration is in git."));
}

#[test]
fn a_new_resource_comes_as_late_as_it_can() {
    let helped = edited("web", "optional /opt/exporter --port 9; requires /storage/");
    assert_eq!(kinds(&helped, "web"), "requires address unit program");
    assert!(helped.contains("program = \"/opt/exporter\"\narguments = [\"--port\", \"9\"]\noptional = true\n"));
    let more = apply(&helped, "web", "agent ocf:heartbeat:Dummy a=b; address 10.0.0.60", Some(&volume())).unwrap();
    assert_eq!(kinds(&more, "web"), "requires lvm mount address unit address agent program");
    assert_eq!(kinds(&edited("web", "port 80; unit a; before apache2"), "web"), "address port unit unit");
}

#[test]
fn other_services_and_the_note_of_setup_follow_a_name() {
    let renamed = file().replace("'web'", "\"www\"").replace("\"web\"", "\"www\"").replace("= web:", "= www:");
    assert_eq!(edited("web", "rename www"), renamed);
    let rest = without_service(&Source(file()), "web").unwrap().0;
    assert!(
        rest.contains("apart_from = []") && rest.contains("# The shop's pages.") && !rest.contains("web"),
        "{rest}"
    );
    assert_eq!(kinds(&rest, "mail"), "port");
}

#[test]
fn a_mistake_is_told_with_its_way_out() {
    for (options, words) in [
        ("remove nginx", "no resource `nginx`. Its resources are 1: address 10.0.0.50/24; 2: unit apache2.service."),
        ("unit a; set unit:stop_ms=900", "`unit` fits several resources. Give the name or the number of one: 1:"),
        ("remove 1; remove unit", "no resource left. `quorate service remove web`"),
        ("set failbak=true", "Did you mean `failback`?"),
        ("set failback=yes", "takes true or false"),
        ("set start_ms=9000", "as RESOURCE:start_ms"),
        ("set unit:start_ms=9s", "takes a whole number"),
        ("set unit:start_ms=9", "unit apache2.service, setting start_ms: 9 is not between"),
        ("set name=www", "--rename"),
        ("set failback", "has no `=`"),
        ("unset unit:chek", "Did you mean `check`?"),
        ("replace apache2", "has no `=`"),
        ("check pg_isready", "absolute path"),
        ("check /bin/sh -c 'a b'", "Write it as a list"),
        ("remove unit; check /bin/true", "Add one with --unit"),
        ("nodes n1,n3", "there is no node \"n3\""),
        ("address 10.0.0.2", "is the IP address of node n2"),
        ("port 25", "already uses this port"),
        ("rename mail", "already has the name"),
    ] {
        let why = apply(&file(), "web", options, None).unwrap_err();
        assert!(why.contains(words), "{options}: {why}");
    }
}
