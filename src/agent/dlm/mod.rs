//! The lockspaces of the kernel's DLM.

pub(super) mod lockspace_info;
pub(crate) mod lockspaces;
pub(crate) mod plocks;
