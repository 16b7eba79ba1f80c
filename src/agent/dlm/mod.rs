//! The lockspaces of the kernel's DLM.

pub(super) mod lockspace_facts;
pub(crate) mod lockspaces;
