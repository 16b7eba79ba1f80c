//! Prints a run as it happens: actions and observations with their times, and a table at the end.

use std::fmt::{Display, Write};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate::ui::text::wrap::Wrap;

/// The column at which the text of an action or an observation begins.
const TEXT_COLUMN: usize = 16;

/// The output of a run so far.
pub struct Story {
    started: Instant,
    step: Instant,
    rows: Vec<Row>,
    /// The trials that have ended, in their order.
    pub trials: Vec<Trial>,
}

/// A part of a run that has a result of its own.
pub struct Trial {
    pub name: String,
    pub result: Result<()>,
}

struct Row {
    name: String,
    took: Duration,
    held: bool,
    /// A measurement that is more relevant than the duration of the step.
    figure: Option<String>,
}

impl Story {
    pub fn begin() -> Self {
        let now = Instant::now();
        Self { started: now, step: now, rows: Vec::new(), trials: Vec::new() }
    }

    /// Runs one step. Its failure ends the run.
    pub fn step<T>(&mut self, name: &str, run: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        println!("\n== {name}");
        self.step = Instant::now();
        let place = self.rows.len();
        self.rows.push(Row { name: name.into(), took: Duration::ZERO, held: false, figure: None });
        let done = run(self).with_context(|| format!("step failed: {name}"));
        let row = &mut self.rows[place];
        row.took = self.step.elapsed();
        row.held = done.is_ok();
        done
    }

    /// Runs a trial, which consists of steps, and returns whether it has passed. The run may go on after a failure;
    /// [`Story::end`] reports it.
    pub fn trial(&mut self, name: &str, run: impl FnOnce(&mut Self) -> Result<()>) -> bool {
        let result = run(self).inspect_err(|error| println!("FAILED: {name}: {error:#}"));
        let passed = result.is_ok();
        self.trials.push(Trial { name: name.into(), result });
        passed
    }

    /// Prints the table. Fails if the run or one of its trials has.
    pub fn end(&self, run: Result<()>) -> Result<()> {
        self.table();
        let failed = self.trials.iter().filter(|trial| trial.result.is_err());
        let failed: Vec<&str> = failed.map(|trial| trial.name.as_str()).collect();
        run?;
        ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
        Ok(())
    }

    /// Prints an action of the harness.
    pub fn did(&self, what: impl Display) {
        self.line("did ", what);
    }

    /// Prints an observation.
    pub fn saw(&self, what: impl Display) {
        self.line("saw ", what);
    }

    fn line(&self, kind: &str, what: impl Display) {
        let (mut start, mut text) = (format!("{:>7} ms {kind} ", self.step.elapsed().as_millis()), String::new());
        for line in what.to_string().lines() {
            // Writing to a String cannot fail.
            let _ = writeln!(Wrap::new(&mut text, TEXT_COLUMN), "{start:TEXT_COLUMN$}{line}");
            start.clear();
        }
        print!("{text}");
    }

    /// Adds a measurement to the row of the current step.
    pub fn figure(&mut self, text: impl Display) {
        if let Some(row) = self.rows.last_mut() {
            row.figure = Some(text.to_string());
        }
    }

    /// Prints the steps with their times and measurements.
    pub fn table(&self) {
        let width = self.rows.iter().map(|row| row.name.len()).max().unwrap_or(4);
        println!("\n{:<width$} {:>7}  {:<4} measured", "step", "ms", "ok");
        for row in &self.rows {
            let (held, figure) = (if row.held { "yes" } else { "NO" }, row.figure.as_deref().unwrap_or(""));
            println!("{:<width$} {:>7}  {held:<4} {figure}", row.name, row.took.as_millis());
        }
        println!("{:<width$} {:>7}", "all", self.started.elapsed().as_millis());
    }
}
