//! The commands below the nouns `node`, `fs`, `disk`, `cluster` and `recover`, and their former names.
//!
//! The shell turns an old word into the new ones. An agent turns the new words into the old one, which its socket and
//! its console go on using. So both work everywhere, also between two versions during an upgrade.

/// A command with two names.
pub struct Alias {
    /// The former name.
    pub old: &'static str,
    /// The first word of the present name.
    pub noun: &'static str,
    /// Its second word.
    pub verb: &'static str,
}

const fn alias(old: &'static str, noun: &'static str, verb: &'static str) -> Alias {
    Alias { old, noun, verb }
}

/// All commands with two names.
pub static ALIASES: [Alias; 23] = [
    alias("nodes", "node", "list"),
    alias("drain", "node", "drain"),
    alias("undrain", "node", "undrain"),
    alias("fence", "node", "fence"),
    alias("admit", "node", "admit"),
    alias("expect-pause", "node", "expect-pause"),
    alias("leave", "node", "leave"),
    alias("services", "service", "list"),
    alias("file-systems", "fs", "list"),
    alias("plocks", "fs", "locks"),
    alias("lockspaces", "fs", "lockspaces"),
    alias("mount", "fs", "mount"),
    alias("umount", "fs", "umount"),
    alias("keys", "disk", "list"),
    alias("reservation", "disk", "reservation"),
    alias("check-disk", "disk", "test"),
    alias("view", "cluster", "view"),
    alias("votes", "cluster", "votes"),
    alias("heuristics", "cluster", "heuristics"),
    alias("fences", "cluster", "fences"),
    alias("confirm-off", "recover", "confirm-off"),
    alias("replace-slot", "recover", "replace-slot"),
    alias("give-up", "recover", "give-up"),
];

/// The alias with this former name.
pub fn of_old(old: &str) -> Option<&'static Alias> {
    ALIASES.iter().find(|alias| alias.old == old)
}

/// The alias with this present name.
pub fn of_new(noun: &str, verb: &str) -> Option<&'static Alias> {
    ALIASES.iter().find(|alias| (alias.noun, alias.verb) == (noun, verb))
}

/// The first word of a line in its old form, and the rest of the line.
pub fn split_as_old(line: &str) -> (&str, &str) {
    fn split(text: &str) -> (&str, &str) {
        text.trim_start().split_once(|letter: char| letter.is_ascii_whitespace()).unwrap_or((text.trim_start(), ""))
    }
    let (first, rest) = split(line);
    let (second, after) = split(rest);
    of_new(first, second).map_or((first, rest), |alias| (alias.old, after))
}
