//! The only memory of the health: which reasons have outlasted their grace times.

use super::assess::{PLANNED_MS, assess, hidden};
use super::facts::Facts;
use super::kinds::{Reason, Severity, Subjects, Trouble};
use crate::base::limits::SERVICES_MAX;
use crate::base::service::ServiceId;
use crate::cluster::services::spec::ServiceSpec;

/// A fault that returns within this time keeps the time that it has lasted. So one that keeps ending within its grace
/// time, such as a crash loop, comes to count too.
const RELAPSE_MS: u64 = 60_000;

/// The last time that one subject has had one kind of trouble.
#[derive(Debug, Clone, Copy)]
struct Spell {
    /// The sum of the times for which it was present.
    lasted_ms: u32,
    /// When it was last seen, in seconds, which halves the table.
    seen_s: u32,
}

impl Spell {
    const NONE: Spell = Spell { lasted_ms: 0, seen_s: 0 };
}

/// Knows for how long each subject has had each kind of trouble.
#[derive(Debug, Clone)]
pub struct Onsets {
    spells: [[Spell; u64::BITS as usize]; Trouble::ALL.len()],
    present: Subjects,
    /// Those that are present for planned work, or out of sight. Ten reboots in a row are no fault, so their times are
    /// not added up.
    planned: Subjects,
    lasting: Subjects,
    /// The services to which the positions among the subjects refer.
    services: [ServiceId; SERVICES_MAX],
    updated_ms: u64,
}

impl Onsets {
    /// Before the first look.
    pub const NONE: Onsets = Onsets {
        spells: [[Spell::NONE; _]; _],
        present: Subjects::NONE,
        planned: Subjects::NONE,
        lasting: Subjects::NONE,
        services: [ServiceId::NONE; _],
        updated_ms: 0,
    };

    /// The subjects that have outlasted a grace time. One stays so until its trouble is gone, even if the grace time
    /// grows, as it does when a node that has failed is booting again.
    pub const fn lasting(&self) -> Subjects {
        self.lasting
    }

    /// Takes a look at the facts.
    pub fn update(&mut self, facts: &Facts<'_>, now_ms: u64) {
        if let Some(overview) = &facts.services {
            self.follow(overview.specs);
        }
        self.take(now_ms, &hidden(facts), |emit| assess(facts, emit));
    }

    /// Lets each service keep its times when a new configuration gives it another position, as the removal of an
    /// earlier service does. Call this before `lasting` if the configuration may have changed since the last `update`.
    pub fn follow(&mut self, specs: &[ServiceSpec]) {
        let services = core::array::from_fn(|index| specs.get(index).map_or(ServiceId::NONE, |spec| spec.id));
        if services == self.services {
            return;
        }
        let former = services.map(|id| self.services.iter().position(|it| *it == id));
        self.services = services;
        for trouble in Trouble::OF_SERVICES {
            let spells = self.spells[trouble as usize];
            for (spell, former) in self.spells[trouble as usize].iter_mut().zip(former) {
                *spell = former.map_or(Spell::NONE, |index| spells[index]);
            }
            for subjects in [&mut self.present, &mut self.planned, &mut self.lasting] {
                subjects.rearrange(trouble, &former);
            }
        }
    }

    fn take(&mut self, now_ms: u64, hidden: &Subjects, reasons: impl FnOnce(&mut dyn FnMut(Reason))) {
        let (mut present, mut planned, mut lasting) = (Subjects::NONE, Subjects::NONE, Subjects::NONE);
        let passed_ms = u32::try_from(now_ms - self.updated_ms).unwrap_or(u32::MAX);
        let now_s = (now_ms / 1000) as u32;
        reasons(&mut |reason| {
            if reason.trouble.severity() == Severity::Notice {
                return;
            }
            for (index, one) in reason.each() {
                let spell = &mut self.spells[reason.trouble as usize][index];
                if !self.present.has(one) && u64::from(now_s - spell.seen_s) * 1000 > RELAPSE_MS {
                    spell.lasted_ms = 0;
                }
                // Two services can name one node, whose time must count once.
                if self.present.has(one) && !present.has(one) {
                    spell.lasted_ms = spell.lasted_ms.saturating_add(passed_ms);
                }
                spell.seen_s = now_s;
                present.insert(one);
                if reason.grace_ms >= PLANNED_MS {
                    planned.insert(one);
                }
                if one.has_lasted(&self.lasting) || u64::from(spell.lasted_ms) >= reason.grace_ms {
                    lasting.insert(one);
                }
            }
        });
        // A trouble that is only out of sight has not ended. Its time stands still, so it gets no second grace time.
        for (trouble, index) in self.present.without(&present).iter() {
            let one = trouble.after(0).of(index);
            if hidden.has(one) {
                present.insert(one);
                planned.insert(one);
            }
        }
        // One that has counted begins anew too, or each relapse would page at once.
        for (trouble, index) in self.planned.without(&present).iter().chain(self.lasting.without(&present).iter()) {
            self.spells[trouble as usize][index].lasted_ms = 0;
        }
        self.present = present;
        self.planned = planned;
        self.lasting = lasting;
        self.updated_ms = now_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second in which a trouble counts that is present for `on_s` of every `period_s`.
    fn counts_at(grace_ms: u64, on_s: u64, period_s: u64) -> Option<u64> {
        let mut onsets = Onsets::NONE;
        (0..3600).find(|second| {
            onsets.take(second * 1000, &Subjects::NONE, |emit| {
                if second % period_s < on_s {
                    emit(Trouble::ServiceDown.after(grace_ms));
                }
            });
            onsets.lasting() != Subjects::NONE
        })
    }

    #[test]
    fn the_times_of_a_fault_add_up_while_it_keeps_returning() {
        assert_eq!(counts_at(5_000, 100, 100), Some(5));
        assert_eq!(counts_at(5_000, 3, 10), Some(21));
        assert_eq!(counts_at(5_000, 3, 100), None);
        assert_eq!(counts_at(PLANNED_MS, 100, 110), None);
    }

    /// For each look, 100 s after the previous one, the trouble is present (`x`), out of sight (`?`) or gone (`.`).
    #[test]
    fn a_fault_keeps_its_time_while_it_is_out_of_sight() {
        for (looks, counts) in
            [("xxx??x", "..x..x"), ("x???xx", ".....x"), ("xxx?.xx", "..x...."), ("???xxx", ".....x")]
        {
            let mut onsets = Onsets::NONE;
            let look = |(number, look): (u64, char)| {
                let hidden = if look == '?' { Subjects::ALL } else { Subjects::NONE };
                onsets.take(number * 100_000, &hidden, |emit| {
                    if look == 'x' {
                        emit(Trouble::ServiceDown.after(200_000));
                    }
                });
                if onsets.lasting() == Subjects::NONE { '.' } else { 'x' }
            };
            assert_eq!((0..).zip(looks.chars()).map(look).collect::<String>(), counts, "{looks}");
        }
    }
}
