//! How a key of the configuration is declared. The keys themselves are in [`super::tables`]; everything that depends on
//! them is generated from that list: the agent's types and their defaults, the reader of the TOML text, the range
//! check, `quorate config show`, the tables in docs/reference/configuration.md and the manual page.

use core::fmt::{self, Display};

use heapless::{String, Vec};

use super::hook::Kinds;
use super::refusal::{CheckError, refuse};
use super::service::kind::CheckCommand;
use super::wwid::GivenUp;
use super::{Address, Demand, Format};
use crate::base::{ClusterId, DiskSet, NodeId, ServiceSet};

/// One key, or one table, as an admin writes it.
#[derive(Debug)]
pub struct Key {
    /// The name in the file.
    pub name: &'static str,
    /// The type of its value.
    pub takes: Takes,
    /// Smallest and largest number, for keys that take one.
    pub range: (u32, u32),
    /// The default as the documentation shows it; [`NEEDED`] if there is none.
    pub default: &'static str,
    /// Its meaning, in Markdown.
    pub meaning: &'static str,
}

/// Placeholder default that marks a key as required.
pub const NEEDED: &str = "-";
/// The range of keys that have no range of their own.
pub const ANY: (u32, u32) = (0, u32::MAX);

/// The type of a value in the file.
#[derive(Debug, Clone, Copy)]
pub enum Takes {
    /// `[name]` with these keys.
    Table(&'static [Key]),
    /// `[[name]]`, any number of them, each with these keys.
    Tables(&'static [Key]),
    /// A composite value made of several keys of one table. Its own name does not appear in the file.
    Parts(&'static [Key]),
    /// A quoted string.
    Text,
    /// A whole number.
    Number,
    /// `true` or `false`.
    Flag,
    /// A list of strings.
    List,
    /// One of these words, in quotes.
    OneOf(&'static [&'static str]),
}

impl Takes {
    /// The keys of a table.
    pub const fn table(self) -> Option<&'static [Key]> {
        match self {
            Takes::Table(keys) | Takes::Tables(keys) => Some(keys),
            _ => None,
        }
    }

    /// Output order within a table: composite values first, subtables last, since TOML cannot reopen the parent table.
    pub(super) const fn order(self) -> u8 {
        match self {
            Takes::Parts(_) => 0,
            Takes::Table(_) | Takes::Tables(_) => 2,
            _ => 1,
        }
    }
}

impl Key {
    /// A key of [`Takes::Parts`], or of a table that is not a struct.
    pub(super) const fn new(name: &'static str, takes: Takes, default: &'static str, meaning: &'static str) -> Key {
        Key { name, takes, range: ANY, default, meaning }
    }

    /// Sets the range.
    pub(super) const fn within(mut self, least: u32, most: u32) -> Key {
        self.range = (least, most);
        self
    }

    /// Looks up a child key by name.
    pub(super) fn part(&'static self, name: &str) -> &'static Key {
        let (Takes::Parts(keys) | Takes::Table(keys) | Takes::Tables(keys)) = self.takes else { return self };
        keys.iter().find(|key| key.name == name).unwrap_or(self)
    }

    /// The first sentence of its description.
    #[cfg(feature = "agent")]
    pub(super) fn summary(&self) -> &'static str {
        let meaning = self.meaning.trim();
        meaning.split_once(". ").map_or(meaning.trim_end_matches('.'), |(first, _)| first)
    }

    /// Refuses a number out of range.
    pub(super) fn check(&self, path: &dyn Display, number: i64) -> Result<(), CheckError> {
        let (least, most) = self.range;
        if (i64::from(least)..=i64::from(most)).contains(&number) {
            return Ok(());
        }
        if self.default.bytes().all(|byte| byte.is_ascii_digit()) {
            let default = self.default;
            return refuse!(
                "{path}";
                "{number} is not between {least} and {most}";
                "write a number in this range, or remove the line to get the default, {default}"
            );
        }
        refuse!("{path}"; "{number} is not between {least} and {most}"; "write a number in this range")
    }
}

/// Shows the possible values, for documentation and refusals.
impl Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.takes {
            Takes::Table(_) => write!(f, "section [{}]", self.name),
            Takes::Tables(_) => write!(f, "tables [[{}]]", self.name),
            Takes::Parts(_) => Ok(()),
            Takes::Text => f.write_str("string"),
            Takes::Flag => f.write_str("`true` or `false`"),
            Takes::List => f.write_str("list of strings"),
            Takes::Number => match self.range {
                (least, u32::MAX) => write!(f, "{least} or more"),
                (least, most) => write!(f, "{least} to {most}"),
            },
            Takes::OneOf(choices) => {
                for (index, word) in choices.iter().enumerate() {
                    let gap = if index == 0 { "" } else { ", " };
                    write!(f, "{gap}`{word}`")?;
                }
                Ok(())
            }
        }
    }
}

/// A type that the configuration can hold.
pub trait Setting {
    /// Its type in the file.
    const TAKES: Takes;
    /// The default for keys of this type that do not declare one.
    const DEFAULT: &'static str = NEEDED;
}

macro_rules! setting {
    ($($type:ty: $takes:ident;)*) => { $(impl Setting for $type { const TAKES: Takes = Takes::$takes; })* };
}
setting! {
    u16: Number;
    u32: Number;
    Format: Number;
    ClusterId: Number;
    NodeId: Number;
    bool: Flag;
    [u8; 32]: Text;
    [u8; 6]: Text;
    Kinds: List;
    CheckCommand: List;
    ServiceSet: List;
    DiskSet: List;
    GivenUp: List;
}

impl Setting for Demand {
    const TAKES: Takes = Takes::OneOf(&[Demand::Required.as_str(), Demand::Preferred.as_str()]);
}

impl<const N: usize> Setting for String<N> {
    const TAKES: Takes = Takes::Text;
}

impl<const N: usize> Setting for Vec<Address, N> {
    const TAKES: Takes = Takes::List;
}

impl<T: Setting> Setting for Option<T> {
    const TAKES: Takes = T::TAKES;
    const DEFAULT: &'static str = "none";
}

impl<T: Setting, const N: usize> Setting for Vec<T, N> {
    const TAKES: Takes = match T::TAKES {
        Takes::Table(keys) => Takes::Tables(keys),
        _ => Takes::List,
    };
    const DEFAULT: &'static str = "none";
}

/// Declares a table of the configuration: a struct in which every field is a key. A row is
///
/// ```text
/// /// Meaning of the key.
/// field as "name in the file": Type = default => "the default in words", least..=most;
/// ```
///
/// Only the meaning, the field and its type are required. A default can use the fields before it. `= NAME` after the
/// name of the struct also defines a constant with all defaults.
///
/// The compiled configuration contains the fields in this order and is not self-describing, so a new key is a new
/// format (docs/internals/formats.md).
macro_rules! table {
    (
        $(#[$attribute:meta])*
        pub struct $table:ident $(= $constant:ident)?, $path:literal {
            $(
                $(#[doc = $meaning:literal])+
                $field:ident $(as $name:literal)? : $type:ty
                    $(= $default:expr $(=> $default_text:literal)?)? $(, $least:literal ..= $most:expr)?;
            )*
        }
    ) => {
        $(#[$attribute])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub struct $table {
            $(
                $(#[doc = $meaning])+
                pub $field: $type,
            )*
        }

        impl $crate::config::keys::Setting for $table {
            const TAKES: Takes = Takes::Table(&[$(
                Key {
                    name: table!(@name $field $($name)?),
                    takes: <$type as Setting>::TAKES,
                    range: table!(@range $($least, $most)?),
                    default: table!(@default_text $type $(= $default $(=> $default_text)?)?),
                    meaning: concat!($($meaning),+),
                },
            )*]);
        }

        impl $crate::config::show::IsTable for $table {}

        impl $crate::config::show::Show for $table {
            fn show(&self, key: &'static Key, out: &mut $crate::config::show::Lines<'_>) -> core::fmt::Result {
                out.table($path, key, &[$(&self.$field),*])
            }
        }

        #[cfg(feature = "agent")]
        impl $crate::config::schema::Read for $table {
            fn read(at: &$crate::config::schema::At<'_>) -> Result<Option<Self>, $crate::config::CheckError> {
                let Some(mut table) = at.table() else { return Ok(None) };
                $(
                    let $field: $type = match table.value() {
                        Some(value) => value,
                        None => table!(@default table $($default)?),
                    };
                )*
                Ok(Some($table { $($field),* }))
            }
        }

        table!(@constant $table [$($constant)?] $($field [$($default)?])*);
    };

    (@name $field:ident) => { stringify!($field) };
    (@name $field:ident $name:literal) => { $name };
    (@range) => { ANY };
    (@range $least:literal, $most:expr) => { ($least, $most as u32) };
    (@default_text $type:ty) => { <$type as Setting>::DEFAULT };
    (@default_text $type:ty = $default:expr) => { stringify!($default) };
    (@default_text $type:ty = $default:expr => $default_text:literal) => { $default_text };
    (@default $table:ident) => { $table.required()? };
    (@default $table:ident $default:expr) => { $default };
    (@constant $table:ident [] $($rest:tt)*) => {};
    (@constant $table:ident [$constant:ident] $($field:ident [$default:expr])*) => {
        #[doc = concat!("Every default of [`", stringify!($table), "`].")]
        pub const $constant: $table = {
            $(let $field = $default;)*
            $table { $($field),* }
        };
    };
}
pub(super) use table;
