//! Keeps control characters from terminals. Disks, other machines and local users choose parts of many texts, and an
//! escape sequence can hide lines or type commands.

use core::fmt::{self, Display, Formatter, Write};

/// The character, or `?` for a control character other than a tab or a line feed.
pub fn printable(c: char) -> char {
    if c.is_control() && !matches!(c, '\t' | '\n') { '?' } else { c }
}

/// Shows a text with [`printable`] characters only.
pub struct Printable<T>(pub T);

impl<T: Display> Display for Printable<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        struct Filter<'a, 'b>(&'a mut Formatter<'b>);
        impl Write for Filter<'_, '_> {
            fn write_str(&mut self, text: &str) -> fmt::Result {
                // Whole chunks, because standard error has no buffer.
                for (at, chunk) in text.split(|c| printable(c) != c).enumerate() {
                    self.0.write_str(if at == 0 { "" } else { "?" })?;
                    self.0.write_str(chunk)?;
                }
                Ok(())
            }
        }
        write!(Filter(f), "{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::text::json::Json;
    use crate::ui::text::wrap::Wrap;

    #[test]
    fn no_outlet_passes_an_escape_sequence() {
        let (hostile, shown) = ("\x1b[2Ja\r\u{9b}\x7fä\tb\n", "?[2Ja???ä\tb\n");
        assert_eq!(Printable(hostile).to_string(), shown);
        let (mut wrapped, mut json) = (String::new(), String::new());
        Wrap::new(&mut wrapped, 0).write_str(hostile).unwrap();
        assert_eq!(wrapped, shown);
        Json::document(&mut json, |json| json.text("a", hostile)).unwrap();
        assert!(!json.trim_end().contains(char::is_control), "{json:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["a"], hostile);
    }
}
