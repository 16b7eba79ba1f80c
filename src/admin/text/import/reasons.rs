//! How each part of a cluster.conf is imported, following the RHCS 3 schema (cluster.rng). The table is in reasons.txt:
//!
//! | line | meaning |
//! |---|---|
//! | `ELEMENT: ATTRIBUTE...` | these are converted, or not needed; `*` stands for all others |
//! | two spaces, `ATTRIBUTE... \| REASON` | these of the element above are not converted |
//! | `ELEMENT... \| REASON` | these are not converted, nor their contents |

const TABLE: &str = include_str!("reasons.txt");

/// How the import treats an element or attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The setting is converted, or not needed.
    Carried,
    /// The setting is not converted, for this reason.
    Left(&'static str),
}

/// Looks up an attribute, or the element itself if `attribute` is empty; `None` if unknown.
pub fn fate(element: &str, attribute: &str) -> Option<Fate> {
    if attribute == "__enforce_timeouts" {
        return Some(Fate::Left("every operation has a time limit, always"));
    }
    // Every resource of rgmanager could have these: `__independent_subtree`, `__max_restarts` and others.
    if attribute.starts_with("__") {
        return Some(Fate::Left(
            "a service is recovered as a whole; give an independent part a [[service]] of its own",
        ));
    }
    let has =
        |words: &str, word: &str| words.split(' ').any(|known| known == word || (known == "*" && !word.is_empty()));
    let mut inside = false;
    for line in TABLE.lines() {
        let (words, reason) = line.split_once(" | ").unwrap_or((line, ""));
        if let Some(attributes) = words.strip_prefix("  ") {
            if inside && has(attributes, attribute) {
                return Some(Fate::Left(reason));
            }
        } else if let Some((name, attributes)) = words.split_once(':') {
            inside = name == element;
            if inside && (attribute.is_empty() || has(attributes, attribute)) {
                return Some(Fate::Carried);
            }
        } else if attribute.is_empty() && words.split(' ').any(|name| name == element) {
            return Some(Fate::Left(reason));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_reasons_is_parsed() {
        assert_eq!(fate("cman", ""), Some(Fate::Carried));
        assert_eq!(fate("cman", "two_node"), Some(Fate::Carried));
        assert_eq!(
            fate("cman", "broadcast"),
            Some(Fate::Left("nodes send UDP to each other's IP addresses, not to all at once"))
        );
        assert_eq!(fate("cman", "name"), None, "it is another element's");
        assert_eq!(fate("heuristic", "anything"), Some(Fate::Carried));
        assert_eq!(
            fate("totem", "join"),
            Some(Fate::Left("it configures the ring of totem, which does not exist here"))
        );
        assert_eq!(fate("named", ""), fate("samba", ""));
        assert_eq!(fate("pacemaker", ""), None);
    }
}
