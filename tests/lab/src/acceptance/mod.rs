//! The acceptance run, on any kind of machines. Its step 3, a GFS2 on all nodes, needs kernels, and has scenarios of
//! its own.

pub mod last_man;
pub mod split;
pub mod steps;

use anyhow::Result;

use crate::machines::Machines;
use crate::story::Story;
use crate::watch::Watch;

/// Steps 1, 2 and 4 to 8, on five machines that are switched on.
pub fn run(story: &mut Story, watch: &Watch<'_, impl Machines>) -> Result<()> {
    until_rejoin(story, watch)?;
    story.step("6  node 3 loses its network", |story| steps::unplug(story, watch, 3))?;
    story.step("7a nodes fail until one is left", |story| last_man::fall(story, watch))?;
    story.step("7b they return one by one", |story| last_man::rise(story, watch))?;
    story.step("8  the network splits 2 | 3", |story| split::run(story, watch))
}

/// Formation, keys, pause, resume and rejoin, on three machines or more.
pub fn until_rejoin(story: &mut Story, watch: &Watch<'_, impl Machines>) -> Result<()> {
    story.step("1  the nodes boot and form a cluster", |story| steps::form(story, watch))?;
    story.step("2  one key for each node, one reservation", |story| steps::keys(story, watch))?;
    let paused = story.step("4  the holder of the reservation is paused", |story| steps::pause(story, watch))?;
    story.step("5  it is resumed, fences itself and rejoins", |story| steps::resume(story, watch, paused))
}
