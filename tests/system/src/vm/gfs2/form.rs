//! Step 3 of the acceptance run: one file system, shared by all nodes.

use anyhow::{Result, ensure};
use quorate_guest::line::Command;
use quorate_lab::story::Story;

use super::stage::Stage;

/// The third node reads a file that the first one wrote, and all nodes read what the third one appends.
pub fn run(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let ids = stage.ids();
    let (first, third) = (ids[0], ids[2]);
    for &id in &ids {
        let journal = stage.journal(id)?;
        story.saw(format_args!("node {id} has mounted {} and has journal {journal}", stage.directory()));
    }
    let file = format!("{}/greeting", stage.directory());
    stage.ask(first, &Command::Write { file: file.clone(), text: "hello from the first".into() })?;
    // Read only once: the file must be visible on another node immediately.
    let text = stage.ask(third, &Command::Read { file: file.clone() })?;
    ensure!(text == "hello from the first\n", "node {third} reads {text:?}");
    story.saw(format_args!("node {first} wrote {file}, and node {third} reads it immediately"));
    stage.ask(third, &Command::Append { file: file.clone(), text: "and from the third".into() })?;
    for &id in &ids {
        let text = stage.ask(id, &Command::Read { file: file.clone() })?;
        ensure!(text == "hello from the first\nand from the third\n", "node {id} reads {text:?}");
    }
    story.saw(format_args!("node {third} appended a line, and all nodes read it"));
    stage.verify(story, &ids)?;
    stage.work(&ids)
}
