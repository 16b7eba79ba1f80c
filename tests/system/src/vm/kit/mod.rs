//! The kit, through the commands that its owner types.

mod boot;
mod hyperv;
mod libvirt;
mod life;
mod trial_kit;
mod unsound;

use anyhow::Result;
use quorate_lab::story::Story;

use super::Run;

type Trial = fn(&Run, &mut Story) -> Result<()>;

/// Each makes a kit of its own.
pub const TRIALS: &[(&str, Trial)] = &[
    ("life", life::run),
    ("libvirt", libvirt::run),
    ("boot", boot::run),
    ("accepts-fenced-writes", unsound::accepts_fenced_writes),
    ("forgets-keys", unsound::forgets_keys),
    ("loses-writes", unsound::loses_writes),
    ("causes-nothing", unsound::causes_nothing),
    ("hyperv", |_, story| hyperv::life(story)),
    ("hyperv-broken-image", |_, story| hyperv::broken_image(story)),
    ("hyperv-short", |_, story| hyperv::short(story)),
];

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    for (name, trial) in TRIALS.iter().filter(|(name, _)| run.wants(name)) {
        story.trial(name, |story| trial(run, story));
    }
    Ok(())
}
