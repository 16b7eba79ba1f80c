//! Makes a new node like the others: it gets their shared file systems, and a journal in each GFS2.

use super::storage::MIB;
use super::{system, volumes};
use crate::admin::machines::step::{Action, Plan};
use crate::admin::machines::survey::{Survey, names};
use crate::config::Cluster;
use crate::config::mount::{OCFS2, uses_dlm};
use crate::drv::mount::fstab::Line;

/// The machines, and those among them that join.
pub(crate) struct Joiners<'a> {
    pub machines: &'a [Survey],
    /// The machines that the operator has named.
    pub named: &'a [String],
}

impl Joiners<'_> {
    /// Nodes may differ on purpose, so a node with a configuration joins only if it is named.
    fn joins(&self, machine: &Survey) -> bool {
        machine.config.is_empty() || self.named.contains(&machine.host)
    }

    /// The shared lines of the other nodes that a joining machine lacks.
    fn lines_for(&self, machine: &Survey) -> Vec<Line> {
        let mut lines: Vec<Line> = Vec::new();
        for line in self.machines.iter().flat_map(Survey::shared_lines) {
            let has_it = !machine.about("fstab", &line.field_of_directory()).is_empty();
            if self.joins(machine) && !has_it && lines.iter().all(|earlier| earlier.directory != line.directory) {
                lines.push(line);
            }
        }
        lines
    }

    /// Those of them that mean the same on every machine.
    pub fn copies_for(&self, machine: &Survey) -> Vec<Line> {
        self.lines_for(machine).into_iter().filter(is_portable).collect()
    }

    /// Whether a joining machine has yet to mount a file system of the other nodes.
    pub fn lacks_a_mount(&self, machine: &Survey) -> bool {
        let is_missing = |line: &Line| {
            uses_dlm(&line.kind)
                && line.is_automatic()
                && machine.about("mounted", &line.field_of_directory()).is_empty()
        };
        self.joins(machine) && [machine.shared_lines(), self.copies_for(machine)].concat().iter().any(is_missing)
    }

    /// Refuses a machine that would not become like the others.
    pub fn check(&self, plan: &mut Plan) {
        let lines: Vec<Line> = self.machines.iter().flat_map(Survey::shared_lines).collect();
        let is_running = self.machines.iter().any(|machine| machine.has("member"));
        for machine in self.machines.iter().filter(|machine| machine.config.is_empty()) {
            let name = machine.name();
            let mut fields: Vec<_> =
                lines.iter().filter(|it| uses_dlm(&it.kind)).map(Line::field_of_directory).collect();
            fields.sort_unstable();
            fields.dedup();
            for field in fields {
                let own = machine.about("fstab", &field);
                if !["", "auto"].contains(&own) && !uses_dlm(own) {
                    plan.refuse(format!(
                        "/etc/fstab of {name} has a file system of its own for {field}, which is shared on the other \
                         nodes. Remove that line."
                    ));
                }
                // An unfinished repair has masked the mount, and nobody can count the journals.
                let is_gfs2 = self.machines.iter().any(|other| other.about("fstab", &field) == "gfs2");
                if is_running && is_gfs2 && self.machines.iter().all(|other| other.about("mounted", &field).is_empty())
                {
                    plan.refuse(format!(
                        "No node has {field} mounted, so {name} cannot get that file system. Mount it, or finish \
                         `quorate fs check`."
                    ));
                }
            }
        }
    }

    /// Adds the steps that install and enable what the file systems need.
    pub fn prepare(&self, plan: &mut Plan) {
        for (kind, program, package) in [("gfs2", "mkfs.gfs2", "gfs2-utils"), (OCFS2, "mkfs.ocfs2", "ocfs2-tools")] {
            let needs = |machine: &Survey| self.copies_for(machine).iter().any(|line| line.kind == kind);
            system::require(self.machines, program, package, &needs, plan);
        }
        if self.machines.iter().any(|machine| machine.has("uses-lvmlockd")) {
            volumes::enable_lvmlockd(self.machines, &|machine| self.joins(machine), plan);
        }
    }

    /// Adds the step that writes the lines.
    pub fn copy_lines(&self, plan: &mut Plan) {
        for machine in self.machines {
            for line in self.lines_for(machine).iter().filter(|line| !is_portable(line)) {
                plan.warn(format!(
                    "{} does not get {}: {} may be another device there. Name a shared file system by its label.",
                    machine.name(),
                    line.directory.display(),
                    line.device
                ));
            }
        }
        plan.on_each(self.machines, "Add the shared file systems to /etc/fstab", Action::Run, &|machine| {
            let script: String = self.copies_for(machine).iter().map(volumes::add_line).collect();
            (!script.is_empty()).then_some(script)
        });
    }

    /// Adds the missing journals. A kernel knows only those that existed when it mounted, and could not recover a new
    /// one. So the present nodes mount again before the new node joins.
    pub fn add_journals(&self, cluster: &Cluster, may_remount: bool, plan: &mut Plan) {
        if !self.machines.iter().any(|machine| self.joins(machine)) {
            return;
        }
        let mut additions: Vec<(&str, usize, String)> = Vec::new();
        for (at, machine) in self.machines.iter().enumerate() {
            for (directory, count) in machine.all("journals").into_iter().filter_map(|line| line.split_once(' ')) {
                let present = count.parse().unwrap_or(0);
                if (1..cluster.nodes.len()).contains(&present) && additions.iter().all(|it| it.0 != directory) {
                    additions.push((directory, at, add_journals(machine, directory, cluster.nodes.len() - present)));
                }
            }
        }
        let has_mount = |machine: &Survey| additions.iter().any(|it| !machine.about("journals", it.0).is_empty());
        let is_outdated = |machine: &Survey| has_mount(machine) || machine.has("old-mounts");
        let Some(outdated) = names(self.machines, &is_outdated) else { return };
        if !may_remount {
            return plan.refuse(format!(
                "A new node needs a new journal in each GFS2 file system, and {outdated} can use that journal only \
                 after mounting again. Run the command again with --remount: the nodes then restart their agents, one \
                 after the other."
            ));
        }
        plan.downtime.push(format!("{outdated} unmount the shared file systems in turn, and their services move."));
        // A second run knows by these numbers whether a file system was mounted again since.
        plan.on_each(self.machines, "Note the present mounts", Action::Run, &|machine| {
            has_mount(machine).then(|| "stat -c %i /sys/fs/gfs2/* >/run/quorate/old-mounts".into())
        });
        for (directory, at, command) in &additions {
            plan.on(*at, &format!("Add a journal to {directory} for each new node"), Action::Finish, command.clone());
        }
        plan.on_each(self.machines, "Mount the file systems again", Action::Restart, &|machine| {
            is_outdated(machine).then(|| "systemctl restart quorate.service".into())
        });
    }
}

/// A journal gets the default size of GFS2, or on a small device the least that gfs2_jadd takes. The mount table has
/// octal escapes in `directory`.
fn add_journals(machine: &Survey, directory: &str, count: usize) -> String {
    let mib = machine.about("bytes", directory).parse().map_or(128, |bytes: u64| (bytes / MIB / 128).clamp(32, 128));
    let directory = volumes::quote_field(directory);
    format!("gfs2_jadd -j {count} -J {mib} {directory}; sync -f {directory}")
}

/// Any other file system below a shared one belongs to one machine, and a name like /dev/sdb2 may lead elsewhere.
fn is_portable(line: &Line) -> bool {
    if line.has_option("bind") || line.has_option("rbind") {
        return true;
    }
    let is_kernel_name = line.device.strip_prefix("/dev/").is_some_and(|name| !name.contains('/'));
    uses_dlm(&line.kind) && !is_kernel_name
}
