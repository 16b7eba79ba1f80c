//! The reason a configuration is refused. Does not allocate.

pub type Refusal = heapless::String<480>;

pub fn because(why: impl core::fmt::Display) -> Refusal {
    let mut text = Refusal::new();
    // Longer texts are truncated.
    let _ = core::fmt::write(&mut text, format_args!("{why}"));
    text
}
