//! Finds the mount options with which a service could not start, before a change stops that service.

use crate::config::Cluster;
use crate::config::service::Kind;
use crate::drv::mount::options::{Options, is_indirect};
use crate::drv::mount::trial::{Refused, Verdict, try_options};
use crate::drv::mount::{mounted, with_defaults};
use crate::resource::detected_types;

/// A sentence for each new or changed mount whose options this machine's kernel refuses.
pub fn mistakes(before: Option<&Cluster>, after: &Cluster) -> Vec<String> {
    let mut sentences = Vec::new();
    for service in after.services.iter() {
        for kind in service.kinds() {
            let Kind::Mount { device, directory, file_system, options, .. } = &kind else { continue };
            if before.is_some_and(|before| before.services.has(&|old| *old == kind)) {
                continue;
            }
            let types = if file_system.is_empty() { possible_types(device, before) } else { vec![&**file_system] };
            if let Some(why) = objection(&types, options) {
                sentences.push(format!("Service {} could not mount {directory}: {why}.", service.name));
            }
        }
    }
    sentences
}

/// The types that a device may have. It is not read, so only the node that has it mounted knows.
fn possible_types(device: &str, before: Option<&Cluster>) -> Vec<&'static str> {
    let is_mounted_as = |candidate: &str| {
        let is_it = |kind: &Kind| match kind {
            Kind::Mount { device: own, directory, .. } if own == device => {
                mounted(directory).is_ok_and(|found| found.as_deref() == Some(candidate))
            }
            _ => false,
        };
        before.is_some_and(|before| before.services.has(&is_it))
    };
    match detected_types().find(|candidate| is_mounted_as(candidate)) {
        Some(known) => vec![known],
        None => detected_types().collect(),
    }
}

/// Why none of these types can be mounted with the options.
fn objection(types: &[&str], list: &str) -> Option<String> {
    if let Some(option) = Options::parse(list).of_driver.into_iter().find(|option| is_indirect(option)) {
        return Some(format!("quorate cannot guard a mount with the option `{option}`. Remove that option"));
    }
    // The driver that accepts most of the list is probably the one for which it was written.
    let mut best: Option<(usize, String)> = None;
    for kind in types {
        let list = with_defaults(kind, list);
        let options = Options::parse(&list).of_driver;
        if options.is_empty() {
            return None;
        }
        let Refused { option, reason } = match try_options(kind, &options) {
            Verdict::NoDriver => continue,
            Verdict::NoObjection => return None,
            Verdict::Refused(refused) => refused,
        };
        let accepted = options.iter().take_while(|earlier| **earlier != option).count();
        if best.as_ref().is_none_or(|(most, _)| accepted > *most) {
            let reason = reason.map_or_default(|reason| format!(" ({reason})"));
            let why = format!("the kernel refuses the option `{option}`{reason}. `man 5 {kind}` lists the options");
            best = Some((accepted, why));
        }
    }
    best.map(|(_, why)| why)
}
