//! The queries of `clustat`, `cman_tool` and `dlm_tool`, the commands of RHCS.

use core::fmt::{self, Display, Formatter};

use heapless::{String, Vec};

/// Maximum number of columns for `cman_tool nodes -F`.
pub const FIELDS_MAX: usize = 10;

/// The name of a node, a service or a lockspace as it was typed; no configured name is longer.
pub type TypedName = String<64>;

/// A query of `clustat`, `cman_tool` or `dlm_tool`, answered in the format of RHCS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RhcsQuery {
    /// `clustat`.
    Clustat,
    /// `clustat -x`.
    ClustatXml,
    /// `clustat -I`.
    ClustatId,
    /// `clustat -Q`.
    ClustatQuorate,
    /// `clustat -v`.
    ClustatVersion,
    /// `clustat -m NODE`.
    ClustatMember(TypedName),
    /// `clustat -s SERVICE`.
    ClustatService(TypedName),
    /// `cman_tool status`.
    CmanStatus,
    /// `cman_tool nodes`.
    CmanNodes(NodeOptions),
    /// `cman_tool version`.
    CmanVersion,
    /// `cman_tool expected`.
    CmanExpected,
    /// `cman_tool votes`.
    CmanVotes,
    /// `dlm_tool ls [LOCKSPACE]`.
    DlmList(Option<TypedName>),
    /// `dlm_tool status`.
    DlmStatus,
    /// `dlm_tool plocks LOCKSPACE`.
    DlmPlocks(TypedName),
}

impl RhcsQuery {
    /// Parses the arguments of `dlm_tool`. It takes no options.
    pub fn of_dlm_tool(arguments: &str) -> Option<RhcsQuery> {
        let mut words = arguments.split(' ');
        Some(match (words.next()?, words.next().map(TypedName::try_from).transpose().ok()?, words.next()) {
            (_, Some(option), _) if option.starts_with('-') => return None,
            ("ls", only, None) => RhcsQuery::DlmList(only),
            ("status", None, None) => RhcsQuery::DlmStatus,
            ("plocks", Some(name), None) => RhcsQuery::DlmPlocks(name),
            _ => return None,
        })
    }
}

/// Options of `cman_tool nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeOptions {
    /// `-a`
    pub addresses: bool,
    /// `-f`
    pub fencing: bool,
    /// `-n NODE`
    pub only: Option<TypedName>,
    /// `-F FIELD,FIELD`
    pub fields: Option<Vec<Field, FIELDS_MAX>>,
}

/// A column of `cman_tool nodes -F`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// Node id.
    Id,
    /// Name.
    Name,
    /// `M` or `X`.
    Type,
    /// Addresses, with commas.
    Address,
    /// Own votes.
    Votes,
    /// Expected votes of the cluster.
    Expected,
    /// `Joining`, `Member`, `Dead`.
    State,
}

impl Field {
    const ALL: [Field; 7] =
        [Field::Id, Field::Name, Field::Type, Field::Address, Field::Votes, Field::Expected, Field::State];

    const fn as_str(self) -> &'static str {
        match self {
            Field::Id => "id",
            Field::Name => "name",
            Field::Type => "type",
            Field::Address => "addr",
            Field::Votes => "votes",
            Field::Expected => "exp",
            Field::State => "state",
        }
    }

    /// Looks up a column by name.
    pub fn of(word: &str) -> Option<Field> {
        Field::ALL.into_iter().find(|field| field.as_str() == word)
    }
}

/// Formats the query as a command line.
impl Display for RhcsQuery {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RhcsQuery::Clustat => "clustat",
            RhcsQuery::ClustatXml => "clustat -x",
            RhcsQuery::ClustatId => "clustat -I",
            RhcsQuery::ClustatQuorate => "clustat -Q",
            RhcsQuery::ClustatVersion => "clustat -v",
            RhcsQuery::ClustatMember(name) => return write!(f, "clustat -m {name}"),
            RhcsQuery::ClustatService(name) => return write!(f, "clustat -s {name}"),
            RhcsQuery::CmanStatus => "cman_tool status",
            RhcsQuery::CmanNodes(nodes) => return write!(f, "cman_tool nodes{nodes}"),
            RhcsQuery::CmanVersion => "cman_tool version",
            RhcsQuery::CmanExpected => "cman_tool expected",
            RhcsQuery::CmanVotes => "cman_tool votes",
            RhcsQuery::DlmList(None) => "dlm_tool ls",
            RhcsQuery::DlmList(Some(name)) => return write!(f, "dlm_tool ls {name}"),
            RhcsQuery::DlmStatus => "dlm_tool status",
            RhcsQuery::DlmPlocks(name) => return write!(f, "dlm_tool plocks {name}"),
        })
    }
}

impl Display for NodeOptions {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(if self.addresses { " -a" } else { "" })?;
        f.write_str(if self.fencing { " -f" } else { "" })?;
        self.only.iter().try_for_each(|name| write!(f, " -n {name}"))?;
        for (at, field) in self.fields.iter().flatten().enumerate() {
            write!(f, "{}{}", if at > 0 { "," } else { " -F " }, field.as_str())?;
        }
        Ok(())
    }
}
