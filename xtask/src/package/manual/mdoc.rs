//! A manual page in mdoc(7), which man-db, mandoc and groff read.

use std::fmt::Write as _;

/// The maximum width of a source line.
const COLUMNS: usize = 76;

/// A page under construction.
pub struct Page {
    text: String,
    /// The current section or list item is still empty.
    fresh: bool,
}

impl Page {
    /// Starts a page with its header.
    pub fn new(date: &str, (name, section): (&str, u8), purpose: &str) -> Page {
        let mut page = Page { text: String::new(), fresh: true };
        page.line(&format!(".Dd {date}\n.Dt {} {section}\n.Os", name.to_uppercase()));
        page.line(&format!(".Sh NAME\n.Nm {name}\n.Nd {}", argument(purpose)));
        page
    }

    /// The whole page.
    pub fn text(self) -> String {
        self.text
    }

    /// Appends raw mdoc lines.
    pub fn line(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
    }

    /// Starts a section.
    pub fn section(&mut self, title: &str) {
        self.line(&format!(".Sh {}", argument(title)));
        self.fresh = true;
    }

    /// Starts a subsection.
    pub fn part(&mut self, title: &str) {
        self.line(&format!(".Ss {}", argument(title)));
        self.fresh = true;
    }

    /// A paragraph with backticks and asterisks as in Markdown.
    pub fn paragraph(&mut self, markdown: &str) {
        if !self.fresh {
            self.line(".Pp");
        }
        self.fresh = false;
        let mut line = String::new();
        for word in inline(markdown).split_whitespace() {
            if line.len() + word.len() > COLUMNS || ends_sentence(&line) {
                self.line(&std::mem::take(&mut line));
            }
            if !line.is_empty() {
                line.push(' ');
            } else if word.starts_with(['.', '\'']) {
                line.push_str("\\&");
            }
            line.push_str(word);
        }
        self.line(&line);
    }

    /// Appends a literal block.
    pub fn literal(&mut self, lines: &str) {
        self.line(".Bd -literal -offset indent");
        for line in lines.trim_matches('\n').lines() {
            let guard = if line.starts_with(['.', '\'']) { "\\&" } else { "" };
            let line = escape(line);
            self.line(&format!("{guard}{line}"));
        }
        self.line(".Ed");
        self.fresh = false;
    }

    /// Starts a tagged list.
    pub fn list(&mut self) {
        self.line(".Bl -tag -width Ds");
        self.fresh = false;
    }

    /// Starts a list item.
    pub fn item(&mut self, markdown: &str) {
        let args: Vec<String> = inline(markdown).split_whitespace().map(quoted).collect();
        self.raw_item(&args.join(" "));
    }

    /// Starts a list item whose tag contains macros.
    pub fn raw_item(&mut self, name: &str) {
        self.line(&format!(".It {name}"));
        self.fresh = true;
    }

    /// Ends the list.
    pub fn end_list(&mut self) {
        self.line(".El");
        self.fresh = false;
    }
}

/// Whether the line ends a sentence. The next sentence then starts on a new line, which leaves the spacing to the
/// formatter.
fn ends_sentence(line: &str) -> bool {
    line.trim_end_matches(['"', ')']).trim_end_matches("\\fP").ends_with(['.', '!', '?'])
}

/// Escapes characters that are special to roff.
fn escape(text: &str) -> String {
    text.replace('\\', "\\e").replace('-', "\\-").replace("e.g. ", "e.g.\\& ")
}

/// Keeps only the text of each link.
fn without_links(markdown: &str) -> String {
    let link =
        markdown.split_once("](").and_then(|(head, tail)| Some((head.rsplit_once('[')?, tail.split_once(')')?.1)));
    link.map_or(markdown.into(), |((before, text), after)| format!("{before}{text}{}", without_links(after)))
}

/// Code and emphasis are bold.
fn inline(markdown: &str) -> String {
    let mut text = String::new();
    for (index, chunk) in without_links(markdown).split('`').enumerate() {
        let chunk = escape(chunk);
        if index % 2 == 1 {
            // Writing to a String cannot fail.
            let _ = write!(text, "\\fB{chunk}\\fP");
            continue;
        }
        for (index, chunk) in chunk.split("**").enumerate() {
            text.push_str(if index == 0 {
                ""
            } else if index % 2 == 1 {
                "\\fB"
            } else {
                "\\fP"
            });
            text.push_str(chunk);
        }
    }
    text
}

/// A word that must not be mistaken for a macro.
fn quoted(word: &str) -> String {
    let word = word.replace('"', "\\(dq");
    let macro_like = (2..=3).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_alphabetic());
    let punctuation = word.len() == 1 && !word.as_bytes()[0].is_ascii_alphanumeric();
    if macro_like || punctuation { format!("\\&{word}") } else { word }
}

/// Several words after a macro.
pub fn argument(text: &str) -> String {
    let line = escape(text).split(' ').map(quoted).collect::<Vec<_>>().join(" ");
    // mdoc would move closing punctuation at the end past the text that the macro adds.
    if line.ends_with([']', ')', '.', ',', ';', ':', '?', '!']) { line + "\\&" } else { line }
}
