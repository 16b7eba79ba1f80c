//! The job of a timer or path unit: a unit that the other one starts now and then, and that ends by itself. It may run
//! wherever its trigger runs, is stopped with that, and need not be active.

use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;

use super::{Properties, Unit};
use crate::base::limits::PATH_BYTES_MAX;
use crate::base::service::Fault;
use crate::config::service::Kind;
use crate::resource::context::Context;

/// The name of the resource, if it is a timer or a path unit.
pub fn trigger_of(kind: Kind) -> Option<heapless::String<PATH_BYTES_MAX>> {
    match kind {
        Kind::Unit(name) if namesake(&name).is_some() => Some(name),
        _ => None,
    }
}

/// The unit that a timer or path unit starts unless it has `Unit=`. Drop-ins are written before systemd can be asked.
pub(super) fn namesake(trigger: &str) -> Option<String> {
    let stem = trigger.strip_suffix(".timer").or_else(|| trigger.strip_suffix(".path"))?;
    Some(format!("{stem}.service"))
}

impl Properties {
    /// False for a daemon, and for a unit that stays active by itself.
    fn may_be_a_job(&self) -> bool {
        matches!(self.get("Type"), "oneshot" | "simple" | "exec" | "idle") && self.get("RemainAfterExit") != "yes"
    }
}

impl Unit<'_> {
    /// The job, if this is a timer or path unit that has one.
    pub(super) fn job(&self, cx: &Context<'_>) -> Result<Option<String>, Fault> {
        if namesake(self.0).is_none() {
            return Ok(None);
        }
        let shown = Properties(self.systemctl("show", "--property=Triggers", cx)?);
        let Some(name) = shown.units("Triggers").next() else { return Ok(None) };
        Ok(Unit(&name).show(cx)?.may_be_a_job().then_some(name))
    }

    /// True if this is the job of another resource of its service.
    pub(super) fn is_job(&self, cx: &Context<'_>) -> Result<bool, Fault> {
        if !cx.memory().is_job && self.0.ends_with(".service") {
            for trigger in &cx.task.triggers {
                if Unit(trigger).job(cx)?.as_deref() == Some(self.0) {
                    cx.remember(|memory| memory.is_job = true);
                }
            }
        }
        Ok(cx.memory().is_job)
    }

    /// Lets a job start that is a resource itself.
    pub(super) fn permit_as_job(&self) -> io::Result<()> {
        if Path::new(&self.own_file()).exists() { Ok(()) } else { self.permit() }
    }

    /// Lets the namesake of this trigger start. Its file is a link, so it is gone when the trigger's is.
    pub(super) fn permit_namesake(&self) -> io::Result<()> {
        let Some(job) = namesake(self.0) else { return Ok(()) };
        match symlink(self.0, Unit(&job).own_file()) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            linked => linked,
        }
    }

    /// True after `permit_namesake`. The job's own stop leaves that alone, since its trigger may go on without it.
    pub(super) fn is_permitted_by_trigger(&self) -> bool {
        Path::new(&self.own_file()).is_symlink()
    }
}
