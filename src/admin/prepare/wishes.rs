//! The input of the planners.

/// The options of `quorate setup` and `config apply`, whose help explains each.
#[derive(Debug, Default, Clone)]
#[expect(missing_docs, reason = "the help of these commands has them")]
pub struct Wishes {
    pub hosts: Vec<String>,
    pub name: Option<String>,
    pub network: Option<String>,
    pub second_network: Option<String>,
    pub data: Option<String>,
    pub qdisk: Option<String>,
    pub gfs2: Option<String>,
    pub lvm: bool,
    pub service: Option<String>,
    pub address: Option<String>,
    pub xfs: bool,
    pub no_lvm: bool,
    pub no_file_system: bool,
    pub max_pause: Option<u32>,
    pub remount: bool,
    pub package: Option<String>,
    pub is_off: Vec<String>,
    pub force: bool,
    pub timeout_s: Option<u64>,
    pub start: Start,
    pub output: Option<String>,
    pub dry_run: bool,
    pub yes: bool,
    pub json: bool,
}

/// When the agents start.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// In the running systems.
    #[default]
    Now,
    /// By rebooting the machines that are not members yet.
    Reboot,
    /// With each machine's next boot.
    Later,
}
