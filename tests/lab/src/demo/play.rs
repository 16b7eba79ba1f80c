//! `cargo xtask demo --play`: the console of `quorate console`, with more commands that break the cluster.

use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use quorate::api::reply::Events;
use quorate::cli::control::shell::{ConsoleCommand, Follow};
use quorate::drv::os::clock::boottime_ms;
use quorate::ui::console::Console;
use quorate::ui::input::query::{Query, SocketQuery};

use super::TIMEOUT;
use super::screen::{CTRL_C, Input, Screen};
use crate::local::{Cluster, SELF_FENCE, list};

const HELP: &str = "Commands of this demo; N is a node, 1 to 5:
  kill N...    switch it off          start N...   switch it on
  pause N...   stop its processors    resume N...  let it continue
  cut N...     cut off the network between these nodes and the others
  heal         restore the network
  node N       go to the console of another node
  wait         wait until the running nodes have formed a cluster
  quit         stop all agents and delete their files; also Ctrl-C, Ctrl-D
";
const VERBS: [&str; 9] = ["kill", "start", "pause", "resume", "cut", "heal", "node", "wait", "quit"];

struct Play<'a> {
    cluster: &'a mut Cluster,
    screen: Screen,
    console: Console,
    /// The node whose console is shown.
    node: u8,
    /// The number of its next event; `None` skips those up to now.
    next_event: Option<u64>,
    paused: Vec<u8>,
    ended: bool,
}

/// Starts all nodes, and runs the console until the user ends it.
pub fn run(cluster: &mut Cluster, screen: Screen) -> Result<()> {
    cluster.ids().into_iter().try_for_each(|id| cluster.agent(id).start())?;
    // There is no pager, since a page that waits for a key would hold back the events.
    let console = Console::of_terminal(&name(1), 0);
    let mut play = Play { cluster, screen, console, node: 1, next_event: None, paused: Vec::new(), ended: false };
    play.cluster.wait_active(&play.cluster.ids())?;
    let hint = "Try `status`, `kill 5`, `nodes`, `start 5`. `help` lists all commands.";
    play.console.reply(&Query::Empty, &format!("\n{HELP}\n{hint}\n"));
    while !play.ended && !play.console.has_ended() {
        play.refresh()?;
        match play.screen.read()? {
            Input::Key(key) => play.key(key)?,
            Input::Nothing => {}
            Input::End => break,
        }
    }
    play.screen.show(&mut play.console)
}

fn name(id: u8) -> String {
    format!("my-vm{id}")
}

impl Play<'_> {
    fn key(&mut self, key: u8) -> Result<()> {
        let line = self.console.command_line().map(String::from);
        let args: Vec<&str> = line.iter().flat_map(|line| line.split_whitespace()).collect();
        match (key, &args[..]) {
            (CTRL_C, []) if line.is_some() => self.ended = true,
            (b'\r' | b'\n', [verb, nodes @ ..]) if VERBS.contains(verb) => {
                self.console.take_command_line();
                let answer = match self.obey(verb, nodes) {
                    Err(error) if self.screen.is_terminal() => format!("Not done: {error:#}."),
                    // The rest of a script relies on this command.
                    answer => answer.with_context(|| args.join(" "))?,
                };
                if !self.ended {
                    self.console.note(format_args!("{answer}"));
                }
            }
            _ => self.console.feed(&[key]).1.into_iter().for_each(|query| self.ask(query)),
        }
        Ok(())
    }

    fn ask(&mut self, query: Query) {
        let is_help = query == Query::Help;
        if self.running().contains(&self.node) {
            let shell = ConsoleCommand { socket: Some(self.cluster.agent(self.node).socket.0.clone()) };
            shell.ask(&mut self.console, query, &mut Follow::default());
        } else {
            let why = if query == Query::Names { "" } else { "No node is running; `start` or `resume` one.\n" };
            self.console.reply(&query, why);
        }
        if is_help {
            self.console.note(format_args!("\n{}", HELP.trim_end()));
        }
    }

    fn obey(&mut self, verb: &str, nodes: &[&str]) -> Result<String> {
        let id = |word: &&str| {
            let known = self.cluster.ids().into_iter().find(|id| id.to_string() == *word || name(*id) == *word);
            known.with_context(|| format!("there is no node `{word}`; the nodes are 1 to 5"))
        };
        let ids = nodes.iter().map(id).collect::<Result<Vec<u8>>>()?;
        match (verb, &ids[..]) {
            ("wait", []) => self.wait(),
            ("quit", []) => {
                self.ended = true;
                Ok(String::new())
            }
            ("heal", []) => {
                self.cluster.heal();
                Ok("The network is restored.".into())
            }
            ("wait" | "quit" | "heal", _) => bail!("`{verb}` takes no node"),
            ("node", &[id]) => {
                ensure!(self.running().contains(&id), "node {id} is off or paused");
                Ok(self.go_to(id))
            }
            ("node", _) | (_, []) => bail!("name a node, as in `{verb} 3`"),
            ("cut", _) => {
                self.cluster.split(&ids);
                Ok(format!("The network is cut between {} and the rest. All still reach the disks.", list(&ids)))
            }
            _ => Ok(ids.iter().map(|&id| self.switch(verb, id)).collect::<Result<Vec<_>>>()?.join("\n")),
        }
    }

    /// Changes the state of a machine as a hypervisor would.
    fn switch(&mut self, verb: &str, id: u8) -> Result<String> {
        let state = match verb {
            "kill" => self.cluster.agent(id).kill().map(|()| "is switched off"),
            "start" => self.cluster.agent(id).start().map(|()| "is starting"),
            "pause" => self.cluster.pause(id).map(|_| "is paused"),
            _ if self.paused.contains(&id) => self.cluster.agent(id).resume().map(|()| "continues"),
            _ => bail!("node {id} is not paused"),
        }?;
        self.paused.retain(|other| *other != id);
        self.paused.extend((verb == "pause").then_some(id));
        if verb == "start" && id == self.node {
            self.next_event = Some(0);
        }
        Ok(format!("{} {state}.", name(id)))
    }

    fn wait(&mut self) -> Result<String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let running = self.running();
            ensure!(!running.is_empty(), "no node is running");
            // Right after a cut all nodes still have the view from before it.
            let formed = self.cluster.are_connected(&running) && self.cluster.is_active(&running)?.is_some();
            self.refresh()?;
            if formed {
                return Ok(format!("Members: {}.", list(&running)));
            }
            if self.screen.is_interrupted()? {
                return Ok("Interrupted.".into());
            }
            ensure!(Instant::now() < deadline, "nodes {} have not formed a cluster; `status` says why", list(&running));
        }
    }

    fn running(&mut self) -> Vec<u8> {
        self.cluster
            .ids()
            .into_iter()
            .filter(|id| self.cluster.agent(*id).is_on() && !self.paused.contains(id))
            .collect()
    }

    fn go_to(&mut self, id: u8) -> String {
        (self.node, self.next_event) = (id, None);
        self.console.rename(&name(id));
        format!("This is now the console of {}.", name(id))
    }

    /// Shows everything that has happened since the last call.
    fn refresh(&mut self) -> Result<()> {
        for id in self.running() {
            let Some(status) = self.cluster.agent(id).ended()? else { continue };
            let what = match status.code() {
                Some(SELF_FENCE) => "has reset itself. A real machine would boot now".into(),
                _ => format!("has ended ({status})"),
            };
            self.console.note(format_args!("{} {what}; type `start {id}`.", name(id)));
        }
        let running = self.running();
        if let Some(&first) = running.first() {
            if !running.contains(&self.node) {
                let moved = self.go_to(first);
                self.console.note(format_args!("{moved}"));
            }
            self.note_events();
        }
        if let Some(query) = self.console.tick(boottime_ms()) {
            self.ask(query);
        }
        self.screen.show(&mut self.console)
    }

    fn note_events(&mut self) {
        let query = SocketQuery::EventsSince(self.next_event.unwrap_or(0));
        // An agent that is starting or has just ended does not answer.
        let Ok(events) = self.cluster.agent(self.node).socket.client().query::<Events>(query) else { return };
        if events.value.is_some_and(|events| self.next_event.replace(events.next).is_some()) {
            events.text.lines().for_each(|event| self.console.note(format_args!("* {event}")));
        }
    }
}
