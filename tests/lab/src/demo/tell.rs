//! Prints each step as it happens, and a table of all steps at the end.

use std::fmt::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate::ui::wrap::Wrap;

/// The table of steps.
pub struct Table {
    started: Instant,
    rows: Vec<Row>,
}

struct Row {
    step: usize,
    what: String,
    figures: Vec<String>,
    took: Duration,
    held: bool,
}

/// The output of the current step.
pub struct Tell {
    figures: Vec<String>,
}

/// Prints a line within 80 columns.
fn say(line: &str) {
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = writeln!(Wrap::new(&mut text, "   seen: ".len()), "{line}");
    print!("{text}");
}

impl Tell {
    /// Prints an action.
    pub fn done(&mut self, what: impl AsRef<str>) {
        say(&format!("   done: {}", what.as_ref()));
    }

    /// Prints an observation.
    pub fn seen(&mut self, what: impl AsRef<str>) {
        say(&format!("   seen: {}", what.as_ref()));
    }

    /// Prints an observation with the time it took.
    pub fn seen_in(&mut self, took: Duration, what: impl AsRef<str>) {
        say(&format!("   seen: {} - {} ms", what.as_ref(), took.as_millis()));
    }

    /// Adds a measurement to the final table.
    pub fn figure(&mut self, name: &str, took: Duration) {
        self.figures.push(format!("{name} {} ms", took.as_millis()));
    }
}

impl Table {
    pub fn new(started: Instant) -> Table {
        Table { started, rows: Vec::new() }
    }

    /// Runs a step and prints its result.
    pub fn step(&mut self, what: &str, run: impl FnOnce(&mut Tell) -> Result<()>) -> Result<()> {
        let number = self.rows.len() + 1;
        println!("\n{number}. {what}");
        let started = Instant::now();
        let mut tell = Tell { figures: Vec::new() };
        let result = run(&mut tell);
        let held = result.is_ok();
        self.rows.push(Row { step: number, what: what.into(), figures: tell.figures, took: started.elapsed(), held });
        result.with_context(|| format!("step {number} ({what})"))
    }

    /// Prints the table.
    pub fn close(&self) {
        println!("\nstep  ok        ms  what");
        for Row { step, what, figures, took, held } in &self.rows {
            let held = if *held { "yes" } else { "NO" };
            println!("{step:>4}  {held:<4}  {:>6}  {what}", took.as_millis());
            for figure in figures {
                println!("{:20}{figure}", "");
            }
        }
        println!("{:.1} s in total (EMULATED reservations)", self.started.elapsed().as_secs_f64());
    }
}
