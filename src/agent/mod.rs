//! L5: the agent, which connects the core (`cluster`) to the operating system (`drv`).
//!
//! One thread runs the main loop. It waits for a frame, a completed disk operation, console input or the core's
//! deadline, converts that into an `Event`, and executes all resulting actions before the next event. Each disk has its
//! own thread, so that a hanging disk cannot block the loop; so do heuristics, hooks and password checks. All memory is
//! allocated before `seal`.
//!
//! | thread | does |
//! |---|---|
//! | the loop | every decision; it never touches a disk |
//! | `qdisk`, `disk0` ... | commands to one disk, one at a time (`worker`) |
//! | `config`, `config-file` | the configuration on the quorum disk, and the file that an operator named |
//! | `heuristic0` ..., `hook0` ... | one heuristic, one hook |
//! | `login` | hashes of typed passwords |
//! | `iscsi-login` | logins that end a fenced node's sessions (`storage::logins`) |
//! | `last-run`, `failed-starts`, `open-login` | the files that outlast a reboot (`host`) |
//! | `lockspaces`, `uevents` | lockspaces of the kernel's DLM (`dlm::lockspaces`) |
//! | `mounts` | reads the mount table, for the file systems of /etc/fstab (`workload::watcher`) |
//! | `plocks` | POSIX locks: the kernel's requests, and frames on a port of their own |
//! | `root` | finds the real root if the agent started in a distribution's initramfs (`host::early`) |
//! | `kmsg` | writes log lines to the kernel log, which may wait for a serial console |
//! | `zone` | reads the time zone |
//! | `reset` | reboots the machine if the thread that should do so is stuck |
//!
//! The loop, the disks, `lockspaces` and `uevents` run under `SCHED_RR`: a busy machine must delay neither a heartbeat
//! nor the quorum disk. Mounts, the workload and operations on the resources of services are separate processes.

pub(crate) mod config;
pub(crate) mod dlm;
pub mod host;
pub mod init;
pub(crate) mod machine;
pub mod net;
pub mod operator;
pub mod probes;
pub(crate) mod run;
pub mod services;
pub(crate) mod storage;
pub(crate) mod worker;
pub(crate) mod workload;
