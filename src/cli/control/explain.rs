//! `quorate explain`, which needs no agent.

use argh::{ArgsInfo, FromArgs};
use serde_json::json;

use crate::api::Exit;
use crate::cli::term::finish;
use crate::health::Trouble;
use crate::ui::messages::remedies::{self, remedy};
use crate::ui::render::SCHEMA;

/// Explain an alert, and how to fix it.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "explain", example = "quorate explain node-offline")]
pub struct ExplainCommand {
    /// the id that `status` shows in brackets, and that hooks and metrics use (default: list all)
    #[argh(positional)]
    id: Option<String>,
    /// print one JSON object instead of text
    #[argh(switch)]
    json: bool,
}

impl ExplainCommand {
    /// Prints the explanation.
    pub fn run(&self) -> Exit {
        let unknown = |meant: Option<&str>| {
            let hint = meant.map_or("`quorate explain` lists them all".into(), |id| format!("did you mean {id}?"));
            (Exit::Usage, format!("no alert has that id; {hint}"))
        };
        let chosen = self.id.as_deref().map(remedies::find).transpose().map_err(unknown);
        finish("quorate explain", chosen.map(|chosen| self.print(chosen)))
    }

    fn print(&self, chosen: Option<Trouble>) -> Exit {
        let mut text = String::new();
        // Writing to a String cannot fail.
        let _ = match chosen {
            Some(trouble) => remedies::explain(trouble, false, &mut text),
            None => remedies::list(&mut text),
        };
        if self.json {
            let reasons: Vec<_> =
                Trouble::ALL.iter().filter(|it| chosen.is_none_or(|one| one == **it)).map(object).collect();
            text = format!("{}\n", json!({ "schema": SCHEMA, "kind": "explain", "reasons": reasons }));
        }
        print!("{text}");
        Exit::Ok
    }
}

fn object(trouble: &Trouble) -> serde_json::Value {
    let remedy = remedy(*trouble);
    json!({
        "kind": trouble.as_str(),
        "health": trouble.severity().verdict(),
        "text": trouble.meaning(),
        "background": remedy.background,
        "next_step": remedy.next_step,
    })
}
