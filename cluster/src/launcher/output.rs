//! Terminal output of the command-line programs.

use std::{
    fmt::Write as _,
    io::{self, Write as _},
};

use clap::ValueEnum;

/// The value of `--output`.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub enum Format {
    /// A human-readable table.
    #[default]
    Table,
    /// JSON.
    Json,
}

/// Prints a line on stdout. Unlike `println!`, it does not panic if the pipe is closed (`| head`).
pub fn print_line(line: &str) {
    drop(writeln!(io::stdout(), "{line}"));
}

/// Prints a progress or diagnostic line on stderr, ignoring write errors.
pub fn note(line: &str) {
    drop(writeln!(io::stderr(), "{line}"));
}

/// Formats `rows` as a table in which each column is as wide as its widest cell.
pub fn columns<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N).map(width).collect();
    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        let line = cells.collect::<Vec<_>>().join("  ");
        writeln!(text, "{}", line.trim_end()).expect("writing to a string cannot fail");
    }
    text
}
