//! Converts rgmanager's daemons and NFS resources to OCF resource agents.

use std::path::Path;

use super::{Import, key_path, list};
use crate::cli::config::xml::Element;

/// The path, relative to the directory unless it is absolute.
fn below(directory: &str, path: &str) -> String {
    Path::new(directory).join(path).display().to_string()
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
                    "heartbeat:mysql overrides datadir in my.cnf; add the parameter datadir unless it is \
                    /var/lib/mysql.",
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
                let named = options.and_then(|options| options.split_once("-D")?.1.split_ascii_whitespace().next());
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
                        ("pgctl", pg_ctl.as_deref()),
                        ("socketdir", version.and(Some("/run/postgresql"))),
                    ],
                )
            }
            _ => return None,
        };
        self.note_once(
            "rgmanager made daemons listen on the service's addresses; now their own configuration must say so.",
        );
        Some(keys)
    }

    pub(super) fn nfs(&mut self, element: &Element, mounted: Option<&Element>) -> Option<String> {
        let get = |attribute| element.get(attribute);
        let path = get("path").or_else(|| mounted?.get("mountpoint"));
        Some(match element.name.as_str() {
            "nfsserver" => {
                let state = format!("{}/{}", path?, get("nfspath").unwrap_or(".clumanager/nfs"));
                self.agent("nfsserver", &[("nfs_shared_infodir", Some(&state))])
            }
            "nfsclient" => {
                let fsid = get("fsid").or_else(|| mounted?.get("fsid"));
                if fsid.is_none() {
                    self.blank.push(format!("the parameter fsid for {}", key_path(element, "")));
                }
                self.agent(
                    "exportfs",
                    &[
                        ("directory", Some(path?)),
                        ("clientspec", Some(get("target")?)),
                        ("options", get("options")),
                        ("fsid", fsid),
                    ],
                )
            }
            "netfs" => {
                let (host, export) = (get("host")?, get("export").or(get("exportpath"))?);
                let kind = get("fstype").unwrap_or("nfs");
                let device = if kind == "cifs" { format!("//{host}/{export}") } else { format!("{host}:{export}") };
                self.note_once("A netfs is not fenced; if its service writes to it, add outside = true.");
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
