//! The model's compact target gives the same replies as the product's target model.

use quorate::base::{ClusterId, Incarnation, NodeId, PrKey};
use quorate::scsi::target::{Access, Target};
use quorate::scsi::{Capabilities, PrCommand};
use quorate_model::state::Disk;
use quorate_model::target;

fn key(node: usize, incarnation: u8) -> PrKey {
    PrKey::new(ClusterId(1), NodeId::from_index(node).unwrap(), Incarnation(incarnation.into()))
}

/// Executes a command. Repeats it after a unit attention, as the core does.
pub fn execute(full: &mut Target, node: usize, command: PrCommand) -> bool {
    while let Err(error) = full.execute(node as u32, command) {
        if matches!(error, quorate::scsi::PrError::UnitAttention { .. }) {
            continue;
        }
        return false;
    }
    true
}

fn compare(full: &Target, small: &Disk, story: &str) {
    for node in 0..3 {
        let there = full.key_of(node as u32);
        let expected = (small.keys[node] != 0).then(|| key(node, small.keys[node]));
        assert_eq!(there, expected, "key of {node} after{story}");
        assert_eq!(
            full.may(node as u32, Access::Write),
            target::writable(small, node),
            "writes of {node} after{story}"
        );
    }
    let holder = small.holder.checked_sub(1).map(usize::from);
    assert_eq!(full.held().map(|held| held.key), holder.map(|node| key(node, small.keys[node])), "after{story}");
}

/// All sequences of four commands from three nodes in two incarnations each.
#[test]
fn the_compact_target_matches_the_full_one() {
    let capable = Capabilities {
        ptpl_capable: true,
        ptpl_active: false,
        write_exclusive_registrants_only: true,
        slow_abort: None,
    };
    let mut commands = Vec::new();
    for node in 0..3_usize {
        for incarnation in 1..3_u8 {
            commands.push((node, incarnation, 'g', 0, 0));
            commands.push((node, incarnation, 'v', 0, 0));
            for victim in 0..3_usize {
                commands.extend((1..3_u8).map(|other| (node, incarnation, 'p', victim, other)));
            }
        }
    }
    commands.push((0, 1, 'x', 0, 0));
    let mut open = vec![(Target::new(true, Some(capable)), Disk::default(), String::new())];
    for _ in 0..3 {
        let mut next = Vec::new();
        for (full, small, story) in &open {
            for (node, incarnation, what, victim, other) in &commands {
                let (mut full, mut small) = (full.clone(), *small);
                let (node, incarnation) = (*node, *incarnation);
                let own = key(node, incarnation);
                // Preempting the node's own key is the core's probe, which is sent before the key is registered.
                if *what == 'p' && *victim == node {
                    continue;
                }
                let (real, modelled) = match what {
                    'g' => {
                        target::register(&mut small, node, incarnation);
                        (execute(&mut full, node, PrCommand::Register { key: own, aptpl: true }), true)
                    }
                    'v' => {
                        let real = execute(&mut full, node, PrCommand::Reserve { key: own });
                        (real, target::reserve(&mut small, node, incarnation))
                    }
                    'p' => {
                        let command = PrCommand::PreemptAbort { own, victim: key(*victim, *other) };
                        let real = execute(&mut full, node, command);
                        (real, target::preempt(&mut small, node, incarnation, *victim, *other))
                    }
                    _ => {
                        full.power_cycle(false);
                        target::reset(&mut small, false);
                        (true, true)
                    }
                };
                let story = format!("{story} {what}{node}.{incarnation}/{victim}.{other}");
                assert_eq!(real, modelled, "the reply after{story}");
                compare(&full, &small, &story);
                next.push((full, small, story));
            }
        }
        // Continue with each pair of states only once.
        next.sort_by_key(|(_, small, _)| (small.keys, small.holder));
        next.dedup_by_key(|(_, small, _)| (small.keys, small.holder));
        open = next;
    }
}
