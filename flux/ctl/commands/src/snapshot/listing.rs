//! Prints a list item by item, as a table or as an array in a JSON object.

use flux_session::output::{aligned, line};
use flux_session::{CliError, Session};
use serde_json::Value;

/// The fields that a table shows, each with the least width of its column.
type Columns = &'static [(&'static str, usize)];

pub(super) struct Listing {
    columns: Columns,
    is_first: bool,
}

impl Listing {
    /// Starts the list. In JSON, it starts the object and its array `name`.
    pub fn begin(session: &mut Session<'_>, name: &str, columns: Columns) -> Result<Listing, CliError> {
        if session.output.json {
            session.print(&format!("{{\"{name}\":["))?;
        }
        Ok(Listing { columns, is_first: true })
    }

    /// Continues a JSON object with the array `name`.
    pub fn next_array(&mut self, session: &mut Session<'_>, name: &str) -> Result<(), CliError> {
        self.is_first = true;
        session.print(&format!("],\"{name}\":["))
    }

    pub fn add(&mut self, session: &mut Session<'_>, item: &Value) -> Result<(), CliError> {
        let is_first = std::mem::take(&mut self.is_first);
        if session.output.json {
            return session.print(&format!("{}{}", if is_first { "" } else { "," }, line(item).trim_end()));
        }
        if is_first {
            session.print(&self.row(str::to_uppercase))?;
        }
        session.print(&self.row(|name| item[name].as_str().unwrap_or_default().to_owned()))
    }

    /// Ends a JSON object with the fields of `summary`, which is a formatted object.
    pub fn end_json(self, session: &mut Session<'_>, summary: &str) -> Result<(), CliError> {
        session.print(&summary.replacen('{', "],", 1))
    }

    fn row(&self, cell: impl Fn(&str) -> String) -> String {
        let (cells, widths): (Vec<_>, Vec<_>) =
            self.columns.iter().map(|&(name, width)| (cell(name), width)).unzip();
        aligned(&cells, &widths)
    }
}
