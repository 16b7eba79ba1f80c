//! Changes that the command line makes to the world of a seed, and their notation.

use std::fmt;

use quorate::config::build::LAB_TIMING;
use quorate::scsi::target::Personality;

use crate::options::{Accident, Fault, Logins, Options};
use crate::queue::{MS, S};

/// A feature of a world that most failures do not depend on.
#[derive(Clone, Copy)]
pub struct Nuisance {
    /// The name on the command line.
    pub name: &'static str,
    remove: fn(&mut Options),
}

impl PartialEq for Nuisance {
    fn eq(&self, other: &Nuisance) -> bool {
        self.name == other.name
    }
}

impl fmt::Debug for Nuisance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The features that `--without` removes.
pub const NUISANCES: [Nuisance; 24] = [
    Nuisance { name: "services", remove: |options| options.services = 0 },
    Nuisance { name: "lockspaces", remove: |options| options.lockspaces = 0 },
    Nuisance { name: "applies", remove: |options| (options.applies, options.spare_disks) = (false, 0) },
    Nuisance { name: "spare-disks", remove: |options| options.spare_disks = 0 },
    Nuisance { name: "same-lun", remove: |options| options.shares_lun = false },
    Nuisance { name: "votes", remove: |options| (options.votes, options.qdisk_votes) = (Vec::new(), None) },
    Nuisance { name: "timing", remove: |options| options.timing = LAB_TIMING },
    Nuisance { name: "paths", remove: |options| options.paths = 1 },
    Nuisance { name: "slow-writes", remove: |options| options.slow_writes = 0 },
    Nuisance { name: "lost-answers", remove: |options| options.lost_answers = 0 },
    Nuisance { name: "evidence", remove: |options| options.logins = Logins::NONE },
    Nuisance { name: "stale-keys", remove: |options| options.stale_keys = false },
    Nuisance { name: "second-network", remove: |options| options.networks = 1 },
    Nuisance { name: "loss", remove: |options| options.loss = 0 },
    Nuisance { name: "damage", remove: |options| options.damage = 0 },
    Nuisance { name: "duplicates", remove: |options| options.duplicate = 0 },
    Nuisance { name: "replays", remove: |options| options.replay = 0 },
    Nuisance { name: "delays", remove: |options| options.delay_max = options.delay_max.min(MS) },
    Nuisance { name: "slow-disks", remove: |options| options.disk_latency_max = options.disk_latency_max.min(4 * MS) },
    Nuisance { name: "spikes", remove: |options| options.disk_spike = 0 },
    Nuisance { name: "pauses", remove: |options| options.pause_between_actions = 0 },
    Nuisance { name: "last-split", remove: |options| options.last_split = false },
    Nuisance { name: "drift", remove: |options| options.drift_ppm = 0 },
    Nuisance {
        name: "manners",
        remove: |options| (options.personality, options.descriptor_sense) = (Personality::Spc4, false),
    },
];

/// Changes to the options of a seed. `Display` writes them as command line arguments.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Overrides {
    /// Draw the events of the run from this seed.
    pub chance: Option<u64>,
    /// Check only what protects data.
    pub only_safety: bool,
    /// Play this accident in a healthy world.
    pub accident: Option<Accident>,
    /// The number of nodes.
    pub nodes: Option<u8>,
    /// The number of data disks.
    pub disks: Option<u8>,
    /// The number of disks that configurations add and remove.
    pub spare_disks: Option<u8>,
    /// Inject only these faults.
    pub faults: Option<Vec<Fault>>,
    /// Put the qdisk on the LUN of the first data disk.
    pub same_lun: bool,
    /// Change the configuration during the run.
    pub applies: bool,
    /// The platform of the data disks.
    pub target: Option<Personality>,
    /// The number of paths to the first data disk.
    pub paths: Option<u8>,
    /// Configure services.
    pub services: bool,
    /// The number of lockspaces.
    pub lockspaces: Option<u8>,
    /// The number of seconds during which faults are injected.
    pub seconds: Option<u64>,
    /// The features to remove.
    pub without: Vec<Nuisance>,
}

impl Overrides {
    /// The options of this seed with these changes.
    pub fn options(&self, seed: u64) -> Options {
        let mut options = match self.accident {
            Some(accident) => Options::draw_for_accident(seed, accident),
            None => Options::draw(seed),
        };
        options.seed = self.chance.unwrap_or(seed);
        options.only_safety = self.only_safety;
        options.nodes = self.nodes.unwrap_or(self.spare_disks.map_or(options.nodes, |_| options.nodes.min(7)));
        options.data_disks = self.disks.unwrap_or(options.data_disks);
        options.lockspaces = self.lockspaces.unwrap_or(options.lockspaces);
        options.faults_for = self.seconds.map_or(options.faults_for, |seconds| seconds * S);
        if self.same_lun && options.qdisk {
            (options.shares_lun, options.no_wall_clock) = (true, false);
        }
        if let Some(target) = self.target {
            options = options.on(target);
            options.heal_within += 3 * options.longest_drain();
            options.logins = Logins::NONE;
            options.draw_logins();
        }
        if let Some(paths) = self.paths {
            options.paths = paths;
            options.faults.retain(|fault| !fault.of_paths());
            options.faults.extend(Fault::ALL.into_iter().filter(|fault| fault.of_paths()));
        }
        if options.personality.is_nvme() || options.nodes > 7 {
            options.paths = 1;
        }
        if let Some(count) = self.spare_disks {
            options.add_spare_disks(count);
        }
        options.applies |= self.applies;
        if self.services {
            options.services = Options::draw_services(seed);
        }
        if let Some(faults) = &self.faults {
            options.faults.clone_from(faults);
        }
        if options.applies {
            options.faults.retain(|fault| *fault != Fault::NewImage);
        }
        self.without.iter().for_each(|nuisance| (nuisance.remove)(&mut options));
        if options.votes.iter().take(usize::from(options.nodes)).all(|votes| *votes == 0) {
            options.votes.clear();
        }
        options.drop_impossible_faults();
        // Only a clock remembers an incarnation whose slot a forged record destroys.
        if options.qdisk && options.faults.contains(&Fault::QdiskForgery) {
            options.no_wall_clock = false;
        }
        options
    }
}

impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(chance) = self.chance {
            write!(f, " --chance {chance}")?;
        }
        if self.only_safety {
            f.write_str(" --only-safety")?;
        }
        if let Some(accident) = self.accident {
            write!(f, " --accident {}", fault_name(accident))?;
        }
        if let Some(target) = self.target {
            write!(f, " --target {}", target.name())?;
        }
        if let Some(paths) = self.paths {
            write!(f, " --paths {paths}")?;
        }
        if self.applies {
            write!(f, " --applies")?;
        }
        if self.services {
            write!(f, " --services")?;
        }
        if let Some(nodes) = self.nodes {
            write!(f, " --nodes {nodes}")?;
        }
        if let Some(disks) = self.disks {
            write!(f, " --disks {disks}")?;
        }
        if let Some(count) = self.spare_disks {
            write!(f, " --spare-disks {count}")?;
        }
        if let Some(lockspaces) = self.lockspaces {
            write!(f, " --lockspaces {lockspaces}")?;
        }
        if self.same_lun {
            f.write_str(" --same-lun")?;
        }
        if let Some(faults) = &self.faults {
            let names: Vec<String> = faults.iter().map(|fault| fault_name(*fault)).collect();
            write!(f, " --faults {}", if names.is_empty() { "none".to_string() } else { names.join(",") })?;
        }
        if let Some(seconds) = self.seconds {
            write!(f, " --for {seconds}")?;
        }
        if !self.without.is_empty() {
            let names: Vec<&str> = self.without.iter().map(|nuisance| nuisance.name).collect();
            write!(f, " --without {}", names.join(","))?;
        }
        Ok(())
    }
}

/// The name on the command line: `qdisk-hang-all` for `QdiskHangAll`.
fn fault_name(fault: impl fmt::Debug) -> String {
    let mut name = String::new();
    for letter in format!("{fault:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// Parses a list of faults; `none` is the empty list.
pub fn parse_faults(list: &str) -> Result<Vec<Fault>, String> {
    let all = Fault::ALL;
    let known = |word: &str| all.into_iter().find(|fault| fault_name(*fault) == word);
    let list = list.split(',').filter(|word| *word != "none");
    list.map(|word| known(word).ok_or_else(|| format!("`{word}` is not a fault; the faults are {}", names()))).collect()
}

fn names() -> String {
    Fault::ALL.map(fault_name).join(", ")
}

/// Parses the name of an accident.
pub fn parse_accident(word: &str) -> Result<Accident, String> {
    let known = Accident::ALL.into_iter().find(|accident| fault_name(accident) == word);
    known.ok_or_else(|| format!("`{word}` is not one of {}", Accident::ALL.map(fault_name).join(", ")))
}

/// Parses the name of a platform.
pub fn parse_target(word: &str) -> Result<Personality, String> {
    let known = Personality::ALL.into_iter().find(|target| target.name() == word);
    known.ok_or_else(|| format!("`{word}` is not one of {}", Personality::ALL.map(Personality::name).join(", ")))
}

/// Parses a list of features to remove.
pub fn parse_without(list: &str) -> Result<Vec<Nuisance>, String> {
    let known = |word: &str| NUISANCES.into_iter().find(|nuisance| nuisance.name == word);
    let names = NUISANCES.map(|nuisance| nuisance.name).join(", ");
    list.split(',').map(|word| known(word).ok_or_else(|| format!("`{word}` is not one of {names}"))).collect()
}
