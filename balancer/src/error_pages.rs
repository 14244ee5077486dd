//! The HTML pages that browsers get in place of a plain error. They are held in memory.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use flux_input::file::{self, Streams};
use flux_input::watch::{Source, Watched};
use http::StatusCode;
use tracing::{info, warn};

/// How often the file is checked for a change.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

const BUILT_IN: &str = include_str!("error_pages/built_in.html");

/// The maximum size of one page.
const MEBIBYTES_MAX: u64 = 1;

/// The error pages of a route.
#[derive(Debug, Default)]
pub struct ErrorPages {
    /// Without it, or if it has no file for a status, the built-in page is used.
    pub directory: Option<Arc<Directory>>,
    /// The statuses for which an endpoint's response is replaced too.
    pub backend_statuses: Vec<u16>,
}

impl ErrorPages {
    /// Whether only the balancer's own errors are replaced, and only by the built-in page.
    pub fn is_plain(&self) -> bool {
        self.directory.is_none() && self.backend_statuses.is_empty()
    }

    /// Returns the name of the page for `status`, and its HTML. Without a `message`, it explains the status.
    pub fn render(&self, status: StatusCode, message: Option<&str>, request_id: &str) -> (String, String) {
        let files = self.directory.as_ref().map(|directory| directory.watched.get());
        let names = [format!("{}.html", status.as_u16()), format!("{}xx.html", status.as_u16() / 100)];
        let own = names.iter().find_map(|name| Some((name.as_str(), files.as_ref()?.get(name)?.as_str())));
        let (name, template) = own.unwrap_or(("built-in", BUILT_IN));
        let values = [
            ("{{status}}", status.as_str()),
            ("{{title}}", status.canonical_reason().unwrap_or("Error")),
            ("{{message}}", message.unwrap_or(explanation(status))),
            ("{{requestId}}", request_id),
        ];
        (name.to_owned(), fill(template, &values))
    }
}

impl fmt::Display for ErrorPages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.directory {
            Some(directory) => write!(f, "error pages from {}", directory.path.display())?,
            None => write!(f, "built-in error pages")?,
        }
        match self.backend_statuses.is_empty() {
            true => Ok(()),
            false => write!(f, ", also for a backend's {:?}", self.backend_statuses),
        }
    }
}

fn explanation(status: StatusCode) -> &'static str {
    match status.as_u16() {
        401 => "You need to sign in to see this page.",
        403 => "You do not have access to this page.",
        404 => "There is no page at this address.",
        413 => "What you sent is too large.",
        429 => "There have been too many requests. Please wait a moment and try again.",
        400..500 => "The request could not be processed.",
        503 => "The service is temporarily unavailable. Please try again in a moment.",
        504 => "The service took too long to respond. Please try again in a moment.",
        _ => "Something went wrong on our side. Please try again in a moment.",
    }
}

/// Replaces the placeholders in one pass, so that a value that looks like one stays text.
fn fill(mut template: &str, values: &[(&str, &str)]) -> String {
    let mut page = String::with_capacity(template.len());
    while let Some(at) = template.find("{{") {
        let (before, rest) = template.split_at(at);
        let (placeholder, value) =
            values.iter().find(|(name, _)| rest.starts_with(name)).unwrap_or(&("{", "{"));
        page += before;
        for c in value.chars() {
            match c {
                '&' | '<' | '>' | '"' | '\'' => page += &format!("&#{};", u32::from(c)),
                c => page.push(c),
            }
        }
        template = &rest[placeholder.len()..];
    }
    page + template
}

/// A directory of pages, which is read again when one of them changes.
pub struct Directory {
    path: PathBuf,
    watched: Watched<Reader>,
}

impl Directory {
    /// Reads the pages. Fails if there is none.
    pub fn load(path: PathBuf) -> Result<Directory, String> {
        let watched = Watched::load(Reader(path.clone()), POLL_INTERVAL)?;
        if watched.get().is_empty() {
            return Err(format!("{} has no page; name the files like 404.html or 5xx.html", path.display()));
        }
        Ok(Directory { path, watched })
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

struct Reader(PathBuf);

fn file_names() -> impl Iterator<Item = String> {
    (400..600).map(|status| format!("{status}.html")).chain(["4xx.html", "5xx.html"].map(str::to_owned))
}

fn read_page(path: &Path) -> Result<String, String> {
    let text = file::read(path, MEBIBYTES_MAX, Streams::Refuse).and_then(|bytes| file::text(&bytes));
    text.map_err(|error| format!("cannot read {}: {error}", path.display()))
}

impl Source for Reader {
    type Value = BTreeMap<String, String>;
    type Error = String;

    fn files(&self) -> Vec<PathBuf> {
        file_names().map(|name| self.0.join(name)).collect()
    }

    fn load(&self) -> Result<Self::Value, String> {
        std::fs::read_dir(&self.0)
            .map_err(|error| format!("cannot read the directory {:?}: {error}", self.0))?;
        let present = file_names().filter(|name| self.0.join(name).symlink_metadata().is_ok());
        present.map(|name| Ok((name.clone(), read_page(&self.0.join(name))?))).collect()
    }

    fn report(&self, _: &Self::Value, result: Result<&Self::Value, &String>) {
        match result {
            Ok(pages) => info!(directory = %self.0.display(), pages = pages.len(), "error pages reloaded"),
            Err(error) => warn!(error, "cannot reload the error pages; keeping the previous ones"),
        }
    }
}
