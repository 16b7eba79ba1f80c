//! Whether the kernel still knows the *slots* of a lockspace's members. GFS2 takes a member's slot for the number of
//! its journal.
//!
//! Each recovery erases all slots, and then asks the members for them (fs/dlm/recover.c dlm_recover_members_wait). A
//! stop in between leaves them erased. If the next recovery removes a failed member, GFS2 logs "recover_slot jid -2",
//! and grants that member's locks without a replay of its journal. One such kernel is enough, because the first one
//! decides for all (fs/gfs2/lock_dlm.c gfs2_control_func).

/// Bit of `recover_status` (fs/dlm/dlm_internal.h): this node has rebuilt its directory, which follows the exchange.
const RS_DIR: u32 = 0x04;

/// How far the exchange of slots had come when a recovery was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exchange {
    NotBegun,
    Interrupted,
    Complete,
    /// Neither the status nor the log tells.
    Unknown,
}

impl Exchange {
    /// According to `recover_status` just before the stop. Without the bit, the kernel may still have gone on.
    pub fn of_status(status: u32) -> Exchange {
        if status & RS_DIR == 0 { Exchange::Unknown } else { Exchange::Complete }
    }

    /// According to a message of the lockspace. A recovery names the step that was interrupted before the stop returns
    /// (fs/dlm/recoverd.c ls_recover).
    pub fn of_message(text: &str) -> Option<Exchange> {
        const MESSAGES: [(&str, Exchange); 4] = [
            ("dlm_recover_members error", Exchange::NotBegun),
            ("dlm_recover_members_wait error", Exchange::Interrupted),
            ("dlm_recover_directory error", Exchange::Complete),
            ("dlm_recover_directory_wait error", Exchange::Complete),
        ];
        // This line ends the step that sets `RS_DIR`.
        if text.starts_with("dlm_recover_directory ") && text.ends_with(" new") {
            return Some(Exchange::Complete);
        }
        MESSAGES.into_iter().find(|(start, _)| text.starts_with(start)).map(|(_, exchange)| exchange)
    }
}
