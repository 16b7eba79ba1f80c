//! The trials of the guards (docs/internals/protocol/guards.md). Each changes the cluster for good.

pub const ON_PARTITION: &str = concat!(
    include_str!("guards/tools.txt"),
    include_str!("guards/on-partition.txt"),
    include_str!("guards/standby.txt"),
    include_str!("guards/standby-partition.txt"),
    include_str!("guards/life.txt")
);

pub const ON_LVM: &str = concat!(
    include_str!("storage/multipath.txt"),
    include_str!("guards/tools.txt"),
    include_str!("guards/on-lvm.txt"),
    include_str!("guards/standby.txt"),
    include_str!("guards/standby-lvm.txt"),
    include_str!("guards/life.txt")
);

pub const NEIGHBOURS: &str = concat!(include_str!("guards/tools.txt"), include_str!("guards/neighbours.txt"));
