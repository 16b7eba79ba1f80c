//! `quorate config edit`: changes the text of a configuration for a program, and keeps its comments and its order.
//!
//! The program reads the text as JSON, changes that, and sends it back. docs/reference/status-json.md describes the
//! objects.

use argh::{ArgsInfo, FromArgs};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use crate::admin::text::edit::edit;
use crate::api::{Exit, Failure};
use crate::ui::render::SCHEMA;

/// For programs: show the text of a configuration as JSON, or change it. Standard input has one JSON object with the
/// `text`, and optionally the `tables` that it is to have. No file is read or written, and the result is not checked.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "edit")]
pub(super) struct Edit {
    /// print one JSON object; there is no other form
    #[argh(switch)]
    json: bool,
}

#[derive(Deserialize)]
struct Request {
    text: String,
    tables: Option<Map<String, Json>>,
}

impl Edit {
    pub(super) fn run(&self) -> Result<Exit, Failure> {
        if !self.json {
            let why = "edit is for programs, and needs --json. Change the file in an editor, and run `quorate setup`";
            return Err((Exit::Usage, why.into()));
        }
        let input = std::io::read_to_string(std::io::stdin()).map_err(|error| error.to_string());
        let request =
            input.and_then(|input| serde_json::from_str::<Request>(&input).map_err(|error| error.to_string()));
        let Request { text, tables } = request.map_err(|why| (Exit::Usage, format!("standard input: {why}")))?;
        let (text, tables) = edit(&text, tables.as_ref()).map_err(|why| (Exit::Config, why))?;
        println!("{}", json!({ "schema": SCHEMA, "kind": "config-edit", "text": text, "tables": tables }));
        Ok(Exit::Ok)
    }
}
