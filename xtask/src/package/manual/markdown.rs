//! Converts our documents to manual page sections. Supports only the Markdown subset that they use.

use anyhow::{Context, Result};

use super::mdoc::Page;

/// The text under this heading, up to the next heading of the same or a higher level.
pub fn section<'a>(document: &'a str, heading: &str) -> Result<&'a str> {
    let line = format!("\n{heading}\n");
    let start = document.find(&line).with_context(|| format!("there is no heading `{heading}`"))? + line.len();
    let depth = heading.bytes().take_while(|&byte| byte == b'#').count();
    let ends = |line: &str| {
        let hashes = line.bytes().take_while(|&byte| byte == b'#').count();
        (1..=depth).contains(&hashes)
    };
    let mut end = start;
    for line in document[start..].split_inclusive('\n') {
        if ends(line) {
            break;
        }
        end += line.len();
    }
    Ok(&document[start..end])
}

/// The cells of a table row.
pub fn cells(row: &str) -> Vec<String> {
    let row = row.trim().trim_start_matches('|').trim_end_matches('|').replace("\\|", "\0");
    row.split('|').map(|cell| cell.trim().replace('\0', "|")).collect()
}

/// Renders Markdown into the page.
pub fn write(page: &mut Page, text: &str) -> Result<()> {
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let mut block = |first: &str, belongs: &dyn Fn(&str) -> bool| {
            let mut block = vec![first.to_owned()];
            while let Some(line) = lines.next_if(|line| belongs(line)) {
                block.push(line.to_owned());
            }
            block
        };
        if line.trim().is_empty() {
            continue;
        }
        if let Some(title) = line.strip_prefix("### ") {
            page.part(title);
        } else if line.starts_with("    ") {
            let lines = block(line, &|line| line.starts_with("    "));
            let lines: Vec<&str> = lines.iter().map(|line| &line[4..]).collect();
            page.literal(&lines.join("\n"));
        } else if line.starts_with('|') {
            table(page, &block(line, &|line| line.starts_with('|')));
        } else {
            let lines = block(line, &|line| !ends_paragraph(line));
            page.paragraph(&lines.join(" "));
        }
    }
    Ok(())
}

/// Each item of a list becomes a paragraph of its own.
fn ends_paragraph(line: &str) -> bool {
    let is_numbered = line.split_once(". ").is_some_and(|(number, _)| number.parse::<u8>().is_ok());
    is_numbered || line.trim().is_empty() || ["|", "    ", "#", "- "].iter().any(|start| line.starts_with(start))
}

/// Writes a table as a list, with the first column as its tags.
fn table(page: &mut Page, rows: &[String]) {
    let heads = cells(&rows[0]);
    page.list();
    for row in &rows[2..] {
        let cells = cells(row);
        page.item(&match heads.iter().position(|head| head == "value") {
            Some(column) => format!("{} ({})", cells[0], cells[column]),
            None => cells[0].clone(),
        });
        let mut default = None;
        for (head, cell) in heads.iter().zip(&cells).skip(1) {
            match head.as_str() {
                "value" => {}
                "default" => default = Some(cell),
                "about" => page.paragraph(&format!("About {cell}.")),
                "target" => page.paragraph(&format!("Target: {cell}.")),
                "succeeds if" => page.paragraph(&format!("Succeeds if {cell}.")),
                _ => page.paragraph(cell),
            }
        }
        match default.map(String::as_str) {
            None => {}
            Some("-") => page.paragraph("It has no default."),
            Some(default) => page.paragraph(&format!("Default: {default}.")),
        }
    }
    page.end_list();
}
