//! Measures how long the survivors cannot use their file system after a failure.

use anyhow::Result;
use quorate_lab::story::Story;

use super::faults::{self, Fault};
use super::stage::Stage;

const ROUNDS: usize = 10;

/// Pauses one node after the other while all are working.
pub fn run(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let (mut active, mut replayed) = (Vec::new(), Vec::new());
    for (round, &node) in (1..=ROUNDS).zip(stage.ids().iter().cycle()) {
        println!("   round {round} of {ROUNDS}");
        let fallen = faults::fall(story, stage, &[(node, Fault::Pause)])?;
        active.push(fallen.active.as_millis());
        replayed.push(fallen.replayed.as_millis());
        faults::rise(story, stage, &fallen)?;
    }
    let figures = format!("activated after {}; journal replayed after {}", spread(&mut active), spread(&mut replayed));
    story.saw(&figures);
    story.figure(figures);
    Ok(())
}

/// The median and the range.
fn spread(took: &mut [u128]) -> String {
    took.sort_unstable();
    format!("{} ms ({} to {})", took[took.len() / 2], took[0], took[took.len() - 1])
}

#[cfg(test)]
mod tests {
    #[test]
    fn spread_gives_median_and_range() {
        assert_eq!(super::spread(&mut [5, 1, 9]), "5 ms (1 to 9)");
    }
}
