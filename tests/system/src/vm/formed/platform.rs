//! `quorate cluster test` on installed systems. The transcripts play its operator.

pub const WHOLE: &str = concat!(include_str!("platform/tools.txt"), include_str!("platform/whole.txt"));

pub const SERVICE_ONLY: &str = concat!(
    include_str!("platform/tools.txt"),
    include_str!("guards/tools.txt"),
    include_str!("guards/on-partition.txt"),
    include_str!("platform/service-only.txt")
);
