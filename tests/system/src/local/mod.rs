//! Scenarios with emulated agents on this machine. They need neither root nor VMs.

pub mod apply;
pub mod play;

#[cfg(test)]
mod by_hand;
#[cfg(test)]
mod clusters;
#[cfg(test)]
mod two_disks;

#[test]
fn the_configuration_changes_without_a_restart() -> anyhow::Result<()> {
    apply::Apply {}.run()
}

#[test]
fn the_demo_can_be_played_from_a_pipe() -> anyhow::Result<()> {
    play::test()
}
