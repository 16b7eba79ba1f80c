//! Converts rgmanager's daemons and NFS resources to OCF resource agents.

use std::path::Path;

use super::{Import, list};
use crate::admin::text::xml::Element;
use crate::base::CRC32C;

/// The path, relative to the directory unless it is absolute.
fn below(directory: &str, path: &str) -> String {
    Path::new(directory).join(path).display().to_string()
}

/// The value of an option with one letter in a command line.
fn option<'a>(line: &'a str, letter: &str) -> Option<&'a str> {
    let mut words = line.split_ascii_whitespace();
    let value = words.find_map(|word| word.strip_prefix(letter))?;
    if value.is_empty() { words.next() } else { Some(value) }
}

/// The values that an NFS resource takes from the nearest element above it that has them.
#[derive(Clone, Copy, Default)]
pub(super) struct Inherited<'a> {
    path: Option<&'a str>,
    fsid: Option<&'a str>,
}

impl<'a> Inherited<'a> {
    /// The values of this element, and so of those below it.
    pub(super) fn at(self, element: &'a Element) -> Inherited<'a> {
        let in_options = || element.get("options")?.split(',').find_map(|option| option.strip_prefix("fsid="));
        Inherited {
            path: element.get("mountpoint").or(element.get("path")).or(self.path),
            fsid: in_options().or(element.get("fsid")).or(self.fsid),
        }
    }
}

impl Import<'_> {
    /// The defaults are those of rgmanager's agents.
    pub(super) fn daemon(&mut self, element: &Element) -> Option<String> {
        let get = |attribute| element.get(attribute);
        let file = |default| get("config_file").unwrap_or(default);
        let keys = match element.name.as_str() {
            "apache" => {
                let file = below(get("server_root").unwrap_or("/etc/httpd"), file("conf/httpd.conf"));
                self.agent(
                    "apache",
                    &[("configfile", Some(&file)), ("httpd", get("httpd")), ("options", get("httpd_options"))],
                )
            }
            "mysql" => {
                self.note_once(
                    "heartbeat:mysql overrides datadir, pid-file and socket in my.cnf; its parameters datadir, pid and \
                     socket set them.",
                );
                // The agent's default is in a directory that Debian's package no longer has.
                let log = file("").starts_with("/etc/mysql/").then_some("/var/log/mysqld.log");
                self.agent(
                    "mysql",
                    &[
                        ("config", Some(file("/etc/my.cnf"))),
                        ("log", log),
                        ("additional_parameters", get("mysqld_options")),
                    ],
                )
            }
            "postgres-8" => {
                let (file, options) = (file("/var/lib/pgsql/data/postgresql.conf"), get("postmaster_options"));
                let [named, port] = ["-D", "-p"].map(|letter| option(options?, letter));
                if port.is_none() {
                    self.note_once("heartbeat:pgsql checks port 5432; add the parameter pgport if it has another.");
                }
                let beside = file.rsplit_once('/').map(|it| it.0.replace("/etc/postgresql/", "/var/lib/postgresql/"));
                let data = named.or(beside.as_deref());
                // Debian has a directory for each version, and no pg_ctl in the PATH.
                let version = file.strip_prefix("/etc/postgresql/").and_then(|rest| rest.split('/').next());
                let pg_ctl = version.map(|version| format!("/usr/lib/postgresql/{version}/bin/pg_ctl"));
                self.agent(
                    "pgsql",
                    &[
                        ("config", Some(file)),
                        ("pgdata", data),
                        ("pgdba", get("postmaster_user")),
                        ("start_opt", options),
                        ("pgport", port),
                        ("pgctl", pg_ctl.as_deref()),
                        ("socketdir", version.and(Some("/run/postgresql"))),
                    ],
                )
            }
            _ => return None,
        };
        self.note_once(
            "rgmanager made daemons listen on the service's floating IPs; now their own configuration must say so.",
        );
        Some(keys)
    }

    pub(super) fn nfs(&mut self, element: &Element, above: Inherited<'_>) -> Option<String> {
        let get = |attribute| element.get(attribute);
        let Inherited { path, fsid } = above.at(element);
        Some(match element.name.as_str() {
            "nfsserver" => {
                let state = format!("{}/{}", path?, get("nfspath").unwrap_or(".clumanager/nfs"));
                self.agent("nfsserver", &[("nfs_shared_infodir", Some(&state))])
            }
            "nfsclient" => {
                // heartbeat:exportfs needs one, and takes 0 for the root of version 4.
                let made = (CRC32C.checksum(path?.as_bytes()) >> 1).max(1).to_string();
                if fsid.is_none() {
                    self.note_once(
                        "An export without an fsid got one made of its path; its clients must mount it again.",
                    );
                }
                self.agent(
                    "exportfs",
                    &[
                        ("directory", Some(path?)),
                        ("clientspec", Some(get("target")?)),
                        ("options", get("options")),
                        ("fsid", fsid.or(Some(&made))),
                    ],
                )
            }
            "netfs" => {
                let (host, export) = (get("host")?, get("export").or(get("exportpath"))?);
                let kind = get("fstype").unwrap_or("nfs");
                let device = if kind == "cifs" { format!("//{host}/{export}") } else { format!("{host}:{export}") };
                self.note_once(
                    "A netfs is not fenced. If a service writes to a netfs, give the service a single entry in \
                     `nodes`. Change that entry only when the old machine is off.",
                );
                self.agent(
                    "Filesystem",
                    &[
                        ("device", Some(&device)),
                        ("directory", Some(get("mountpoint")?)),
                        ("fstype", Some(kind)),
                        ("options", get("options")),
                    ],
                )
            }
            _ => return None,
        })
    }

    fn agent(&mut self, name: &str, parameters: &[(&str, Option<&str>)]) -> String {
        self.note_once(
            "Resources with kind = \"agent\" need the package resource-agents on every node; check their paths.",
        );
        let pairs: Vec<String> =
            parameters.iter().filter_map(|(key, value)| Some(format!("{key}={}", (*value)?))).collect();
        format!(
            "kind = \"agent\"\nagent = \"heartbeat:{name}\"\nparameters = {}",
            list(&mut pairs.iter().map(String::as_str))
        )
    }
}
