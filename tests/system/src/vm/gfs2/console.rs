//! Operator commands on a console, and their effects.

use anyhow::Result;
use quorate_lab::machines::BOOT_WITHIN;
use quorate_lab::story::Story;
use quorate_lab::vm::console;
use quorate_lab::watch::BOOTS;
use quorate_lab::watch::Marks;

use super::stage::{RECOVERED_WITHIN, Stage};

/// The maximum number of lines shown of a reply.
const SHOWN: usize = 40;

/// Types lines on a console, prints the output, and returns it.
pub fn run_command(story: &Story, stage: &Stage<'_>, id: u8, lines: &str) -> Result<String> {
    let node = stage.watch.lab.node(id)?;
    let name = stage.watch.names(&[id]);
    let first = lines.lines().next().unwrap_or_default();
    let (start, answer) = (node.console().length(), node.command(lines, RECOVERED_WITHIN));
    let printed = match answer {
        Ok(_) => console::text(&node.console().since(start)?),
        Err(error) => return Err(error),
    };
    // Starts at the command and omits unsolicited lines.
    let shown = printed.lines().skip_while(|line| !line.ends_with(first)).filter(|line| !line.contains('\u{1b}'));
    let shown: Vec<&str> = shown.filter(|line| !line.contains("end-of-answer-")).take(SHOWN).collect();
    story.saw(format_args!("the console of {name}:"));
    for line in &shown {
        println!("{:>11}  | {line}", "");
    }
    Ok(shown.join("\n"))
}

/// Waits until a node that was reset since the marks has joined, mounted, and resumed work.
pub fn back(story: &mut Story, stage: &Stage<'_>, id: u8, console: &Marks, lines: &Marks) -> Result<()> {
    stage.watch.wait_for_line(id, BOOTS, console, BOOT_WITHIN)?;
    stage.watch.together(&stage.ids())?;
    stage.mounted(&[id], lines)?;
    stage.work(&[id])?;
    story.saw(format_args!("node {id} has rejoined, mounted and resumed work"));
    Ok(())
}
