//! Finds what a configuration would run in an image that does not have it. A node would only show that after its boot.

use std::path::Path;

use quorate::config::service::{Kind, Required};
use quorate::config::{Cluster, Probe, Workload};
use quorate::resource::ocf;

use super::extras::{Advice, Extras};

/// Where a program without a directory is looked for.
const DIRECTORIES: [&str; 6] = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// A line for each place of the configuration that cannot work with these additions.
pub fn lacking(cluster: &Cluster, extras: &Extras, advice: Advice<'_>) -> Vec<String> {
    // A file system may bring the program.
    let mut mount_points: Vec<String> = cluster.mounts.iter().map(|mount| mount.directory.to_string()).collect();
    for service in cluster.services.iter() {
        mount_points.extend(service.kinds().filter_map(|kind| kind.mount_point().map(String::from)));
    }
    let mut lines = Vec::new();
    let mut need = |place: String, argv: &str| {
        let program = argv.split('\0').next().unwrap_or_default();
        if !mount_points.iter().any(|directory| Path::new(program).starts_with(directory)) {
            lines.extend(lack(program, extras, advice).map(|why| format!("{place}: {why}")));
        }
    };
    if let Workload::Program(argv) = &cluster.workload {
        need("workload.program".into(), argv);
    }
    for (at, hook) in (1..).zip(&cluster.hooks) {
        need(format!("hook[{at}].command"), &hook.command);
    }
    for (at, heuristic) in (1..).zip(cluster.qdisk.iter().flat_map(|qdisk| &qdisk.heuristics)) {
        match &heuristic.probe {
            Probe::Program(argv) => need(format!("qdisk.heuristic[{at}].target"), argv),
            Probe::Shell(_) => need(format!("qdisk.heuristic[{at}].shell"), "/bin/sh"),
            Probe::Ping(_) | Probe::Tcp(_) | Probe::Link(_) | Probe::Disk(_) => {}
        }
    }
    let mut units = Vec::new();
    for (service_at, service) in (1..).zip(cluster.services.iter()) {
        for (at, resource) in (1..).zip(service.resources.iter()) {
            let place = format!("service[{service_at}].resource[{at}]");
            resource.check.iter().for_each(|check| need(format!("{place}.check"), &check.0));
            match &resource.kind {
                Kind::Program(argv) => need(place, argv),
                Kind::Agent { agent, .. } => need(place, &ocf::path(agent)),
                Kind::Lvm(_) => need(place, "lvm"),
                Kind::Unit(name) | Kind::Requires(Required::Unit(name)) => units.push(format!(
                    "{place}: an image has no systemd, and therefore no unit {name}; use kind = \"program\" with an \
                     init script"
                )),
                Kind::Mount { .. } | Kind::Address { .. } | Kind::Port(_) | Kind::Requires(Required::Mount { .. }) => {}
            }
        }
    }
    [lines, units].concat()
}

/// Why this program would not start.
fn lack(program: &str, extras: &Extras, advice: Advice<'_>) -> Option<String> {
    let paths: Vec<String> = match program.contains('/') {
        true => vec![program.into()],
        false => DIRECTORIES.iter().map(|directory| format!("{directory}/{program}")).collect(),
    };
    let Some(path) = paths.iter().find(|path| extras.has(path)) else {
        return Some(format!("the image has no {program}; {}", advice(paths.last()?)));
    };
    let interpreter = extras.interpreter_of(path)?;
    (!extras.has(&interpreter)).then(|| format!("{path} needs {interpreter}; {}", advice(&interpreter)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Source;
    use crate::image::add_option;

    #[test]
    fn every_program_that_cannot_start_is_named() {
        let Source { path, text } = Source::read("gfs2").unwrap();
        let resource = |keys: &str| format!("[[service.resource]]\n{keys}\n");
        let programs = ["/bin/web", "/bin/db", "/storage/bin/own"]
            .map(|program| resource(&format!("kind = 'program'\nprogram = '{program}'")));
        let unit = resource("kind = 'unit'\nunit = 'apache2.service'");
        let text = format!("{text}[[service]]\nname = 'web'\n{}{unit}", programs.concat());
        let cluster = Source { path, text }.cluster().unwrap();
        let extras = Extras::default().with_script("bin/web", "#! /bin/sh -e\r\n");
        let want = [
            "workload.program: the image has no /bin/guest; add it with `--add /bin/guest=FILE`",
            "service[1].resource[1]: /bin/web needs /bin/sh; add it with `--shell`, or `--add /bin/sh=FILE`",
            "service[1].resource[2]: the image has no /bin/db; add it with `--add /bin/db=FILE`",
            "service[1].resource[4]: an image has no systemd, and therefore no unit apache2.service; use kind = \
             \"program\" with an init script",
        ];
        assert_eq!(lacking(&cluster, &extras, &add_option), want);
        let extras = ["bin/guest", "bin/sh", "bin/db"].into_iter().fold(extras, |all, path| all.with_script(path, ""));
        assert_eq!(lacking(&cluster, &extras, &add_option), want[3..]);
    }
}
