//! Rules of the main loop, on an agent in this process. Its disks are emulated, and its lockspaces are fakes.

use std::assert_matches;
use std::fs;
use std::ops::{Deref, DerefMut};

use super::*;
use crate::agent::operator::command::Command;
use crate::config::build::Loopback;

/// Node 1 of two, whose peer never starts.
struct Lone {
    agent: Agent,
    dir: PathBuf,
}

impl Lone {
    fn start(name: &str) -> Lone {
        let dir = std::env::temp_dir().join(format!("quorate-run-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let plan = Loopback { name: "a", id: 1, nodes: 2, first_port: 1, key: [7; 32], data: "d", qdisk: None };
        let mut cluster = Box::new(plan.cluster().unwrap());
        // The kernel chooses the port.
        cluster.nodes[0].addresses[0].port = 0;
        let (node, emulate, socket) = (cluster.nodes[0].id, Some(dir.display().to_string()), dir.join("socket"));
        let setup = Setup {
            next_secrets: None,
            cluster,
            config_path: None,
            node,
            boot_id: 1,
            emulate,
            workload: false,
            socket,
            last_words: None,
            claims: Vec::new(),
        };
        let mut agent = Agent::start(setup, Consoles::none()).unwrap();
        agent.machine.lockspaces = Some(Lockspaces::fake());
        // The children of this process belong to other tests.
        agent.reap_ms = u64::MAX;
        Lone { agent, dir }
    }

    fn lockspaces(&self) -> &Lockspaces {
        self.machine.lockspaces.as_ref().unwrap()
    }
}

impl Deref for Lone {
    type Target = Agent;
    fn deref(&self) -> &Agent {
        &self.agent
    }
}

impl DerefMut for Lone {
    fn deref_mut(&mut self) -> &mut Agent {
        &mut self.agent
    }
}

impl Drop for Lone {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

#[test]
fn work_that_is_due_does_not_keep_the_loop_from_sleeping() {
    let mut agent = Lone::start("due");
    agent.machine.refused.push_back(Refused::Lockspace(1)).unwrap();
    let now_ms = clock::boottime_ms();
    assert_eq!(agent.wake_ms(now_ms), now_ms + 1);
}

#[test]
fn a_node_does_not_leave_while_its_kernel_has_a_lockspace() {
    let mut agent = Lone::start("leave");
    agent.lockspaces().fake_mount(true);
    agent.carry_out(0, Command::Leave(crate::cluster::leaving::Manner::Now));
    agent.leave_further(1);
    assert_matches!(agent.leaving, Leaving::Closing { .. });
    agent.leave_further(1_000_000);
    assert!(agent.leaving == Leaving::No && !agent.machine.workload.is_closing());
    agent.lockspaces().fake_mount(false);
    agent.carry_out(1_000_000, Command::Leave(crate::cluster::leaving::Manner::Now));
    agent.leave_further(1_000_001);
    assert_eq!(agent.leaving, Leaving::Gone);
}

#[test]
fn a_node_does_not_leave_while_its_workload_runs() {
    let mut agent = Lone::start("workload");
    let mut workload = std::process::Command::new("sleep").arg("600").spawn().unwrap();
    agent.machine.workload.fake_workload(Some(rustix::process::Pid::from_child(&workload)));
    agent.leave_further(0);
    let closes_unasked = agent.machine.workload.is_closing();
    agent.carry_out(0, Command::ShutDown(Shutdown::Poweroff));
    agent.leave_further(1);
    let _ = (workload.kill(), workload.wait());
    assert!(!closes_unasked && matches!(agent.leaving, Leaving::Closing { .. }) && agent.shutdown.is_some());
    agent.machine.workload.fake_workload(None);
    agent.leave_further(2);
    assert_eq!((agent.leaving, agent.shutdown), (Leaving::Gone, Some(Shutdown::Poweroff)));
}
