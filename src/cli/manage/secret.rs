//! `quorate cluster new-secret`.

use super::session::{Session, Stop};
use crate::api::Exit;
use crate::cli::config::new_key;
use crate::cli::setup::SetupCommand;

planned! {
    /// Replace the secret with which the nodes sign their messages. No node restarts.
    #[argh(subcommand, name = "new-secret")]
    NewSecret {}
}

impl NewSecret {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate cluster new-secret", || self.replace())
    }

    /// It takes two changes: with the first the nodes accept both secrets, and with the second only the new one.
    fn replace(&self) -> Result<String, Stop> {
        let mut session = Session::open(self.options(), &[], ("", ""))?;
        session.refuse_other_changes(&|written, installed| {
            (written.key, written.previous_key) = (installed.key, installed.previous_key);
        })?;
        let written = session.written()?;
        let mut installed = session.hosts.surveys.iter().filter_map(|machine| machine.installed());
        let is_under_way = written.previous_key.is_some() || installed.any(|it| it.previous_key.is_some());
        if !is_under_way {
            let key = new_key();
            session.source.edit(&|tables| {
                tables["cluster"]["previous_key"] = tables["cluster"]["key"].clone();
                tables["cluster"]["key"] = key.as_str().into();
            });
        }
        session.converge(SetupCommand::default());
        if !is_under_way || written.previous_key.is_some() {
            session.plan.warn("This takes two changes, and the second one follows by itself.".into());
        }
        let has_asked = !session.plan.steps.is_empty();
        session.carry_out()?;
        session.again()?;
        session.consent.yes = has_asked || self.yes;
        session.source.edit(&|tables| _ = tables["cluster"].as_object_mut().map(|keys| keys.remove("previous_key")));
        session.converge(SetupCommand::default());
        session.carry_out()?;
        Ok("The cluster has a new secret, and refuses the old one.".into())
    }
}
