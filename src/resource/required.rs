//! Mount points and units that a service requires of its node (rule S10). They are only ever looked at.

use std::fmt::Write;

use super::context::{Context, Resource};
use super::unit::Unit;
use crate::base::service::{Fault, Outcome};
use crate::config::service::Required;
use crate::drv::mount;

impl Resource for Required {
    fn probe(&self, cx: &Context<'_>) -> Result<Outcome, Fault> {
        self.check(cx).map(|()| Outcome::Done)
    }

    fn start(&self, cx: &Context<'_>) -> Result<(), Fault> {
        self.check(cx)
    }

    /// This reads only the mount table. Any access to a GFS2 would hang during a fence.
    fn check(&self, cx: &Context<'_>) -> Result<(), Fault> {
        match self {
            Required::Mount { directory, file_system } => {
                let kind = mount::mounted(directory).map_err(|error| cx.cannot("read", "the mount table", error))?;
                match kind.filter(|kind| kind != "autofs").ok_or(Fault::NotMounted)? {
                    kind if file_system.is_empty() || kind == **file_system => Ok(()),
                    kind => Err(cx.fault(Fault::NotMounted, format_args!("{directory} is {kind}, not {file_system}"))),
                }
            }
            Required::Unit(name) => Unit(name).is_active(cx)?.then_some(()).ok_or(Fault::Inactive),
        }
    }

    fn stop(&self, _: &Context<'_>) -> Result<(), Fault> {
        Ok(())
    }
}

/// Its name in systemd (systemd.unit(5), "String Escaping for Inclusion in Unit Names").
pub fn unit_of(required: &Required) -> String {
    let directory = match required {
        Required::Mount { directory, .. } => directory,
        Required::Unit(name) => return name.to_string(),
    };
    let mut name = String::new();
    for c in directory.trim_matches('/').chars() {
        match c {
            '/' => name.push('-'),
            '.' if !name.is_empty() => name.push(c),
            _ if c.is_ascii_alphanumeric() || ":_".contains(c) => name.push(c),
            _ => _ = write!(name, "\\x{:02x}", u32::from(c)),
        }
    }
    name + ".mount"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points_are_escaped_as_by_systemd() {
        let directory = "/.srv/my-data/v1.0".try_into().unwrap();
        let unit = unit_of(&Required::Mount { directory, file_system: Default::default() });
        assert_eq!(unit, r"\x2esrv-my\x2ddata-v1.0.mount");
    }
}
