//! Reads the files of `apply`, lays each over the earlier ones, and finds the line of a key for an error.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use flux_config::yaml::{self, Entry, Node, Problem, Value};
use flux_input::file::{self, Streams};
use flux_session::CliError;

/// The size limit of each file.
const MEBIBYTES_MAX: u64 = 4;

const UNCHANGED: &str = "nothing was changed";

pub(super) struct Source {
    files: Vec<(PathBuf, Node)>,
    pub root: Node,
}

impl Source {
    pub fn read(paths: &[PathBuf]) -> Result<Source, CliError> {
        let read = |path: &PathBuf| Ok((path.clone(), read_text(path)?));
        Source::parse(paths.iter().map(read).collect::<Result<_, CliError>>()?)
    }

    /// `texts` must not be empty.
    pub fn parse(texts: Vec<(PathBuf, String)>) -> Result<Source, CliError> {
        let mut files = Vec::new();
        for (path, text) in texts {
            let root = yaml::parse(&text).map_err(|problem| located(&path, &problem))?;
            let Some(root) = root.filter(|root| matches!(*root.value, Value::Map(_))) else {
                return Err(usage(format!("{} has no keys; it needs a block `services:`", path.display())));
            };
            files.push((path, root));
        }
        let root = files.iter().map(|(_, root)| root.clone()).reduce(|lower, upper| overlay(&lower, &upper));
        Ok(Source { root: root.expect("there is a file"), files })
    }

    pub fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.iter().map(|(path, _)| path)
    }

    /// Returns the directory at which relative paths start, which is that of the first file.
    pub fn directory(&self) -> &Path {
        self.files[0].0.parent().unwrap_or(Path::new(""))
    }

    /// Returns the file that decides the key at `path`, or else the nearest key above it, and the line of that key.
    fn find(&self, path: &[&str]) -> (&Path, usize) {
        let in_file = |root: &Node, path: &[&str]| {
            let (last, above) = path.split_last()?;
            let parent = above.iter().try_fold(root, |node, key| Some(&entry(node, key)?.value))?;
            Some(entry(parent, last)?.at.line)
        };
        let found = (1..=path.len()).rev().find_map(|depth| {
            self.files
                .iter()
                .rev()
                .find_map(|(file, root)| Some((file.as_path(), in_file(root, &path[..depth])?)))
        });
        found.unwrap_or((&self.files[0].0, 1))
    }

    /// Returns a place such as `flux.yaml:12`.
    pub fn place(&self, path: &[&str]) -> String {
        let (file, line) = self.find(path);
        format!("{}:{line}", file.display())
    }

    /// Creates an error about the key at `path`.
    pub fn error(&self, path: &[&str], message: impl std::fmt::Display) -> CliError {
        usage(format!("{}: {message}", self.place(path)))
    }

    /// Creates an error from a problem within the value of the key at `path`.
    pub fn problem(&self, path: &[&str], problem: &Problem) -> CliError {
        match problem.at {
            Some(_) => located(self.find(path).0, problem),
            None => self.error(path, problem),
        }
    }
}

pub(super) fn read_text(path: &Path) -> Result<String, CliError> {
    file::read(path, MEBIBYTES_MAX, Streams::AllowSlow).and_then(|bytes| file::text(&bytes)).map_err(
        |error| {
            let what = format!("cannot read {}: {error}", path.display());
            match error.kind() {
                io::ErrorKind::NotFound => CliError::NotFound {
                    what,
                    hint: "name the file with -f; `registryctl describe` prints that of a running cluster"
                        .to_owned(),
                },
                _ => usage(what),
            }
        },
    )
}

pub(super) fn located(file: &Path, problem: &Problem) -> CliError {
    let line = problem.at.map(|at| format!(":{}", at.line)).unwrap_or_default();
    usage(format!("{}{line}: {problem}", file.display()))
}

fn usage(what: String) -> CliError {
    CliError::Usage { what, hint: UNCHANGED.to_owned() }
}

fn entry<'a>(node: &'a Node, key: &str) -> Option<&'a Entry> {
    let Value::Map(entries) = &*node.value else { return None };
    entries.iter().find(|entry| &*entry.key == key)
}

/// Merges blocks key by key. Any other value replaces the lower one, and a key without a value removes it.
fn overlay(lower: &Node, upper: &Node) -> Node {
    let (Value::Map(lower_entries), Value::Map(upper_entries)) = (&*lower.value, &*upper.value) else {
        return upper.clone();
    };
    let merged = lower_entries.iter().filter_map(|below| match entry(upper, &below.key) {
        None => Some(below.clone()),
        Some(above) if matches!(*above.value.value, Value::Null) => None,
        Some(above) => Some(Entry { value: overlay(&below.value, &above.value), ..above.clone() }),
    });
    let added = upper_entries.iter().filter(|above| entry(lower, &above.key).is_none()).cloned();
    Node { at: upper.at, value: Rc::new(Value::Map(merged.chain(added).collect())) }
}

pub(super) fn block<'a>(source: &Source, path: &[&str], node: &'a Node) -> Result<&'a [Entry], CliError> {
    match &*node.value {
        Value::Map(entries) => Ok(entries),
        _ => Err(source.error(path, format!("{} needs a block of keys, indented below it", path.join(".")))),
    }
}

pub(super) fn text<'a>(source: &Source, path: &[&str], node: &'a Node) -> Result<&'a str, CliError> {
    let flaw = match &*node.value {
        Value::Scalar { text, .. } => return Ok(text),
        Value::Null => "has no value; give it one, or remove it",
        Value::List(_) => "takes one value, and not a list",
        Value::Map(_) => "takes text, and not a block of keys; put a value that has `{` or `: ` in quotes",
    };
    Err(source.error(path, format!("{} {flaw}", path.join("."))))
}

/// Reads a list, for which a single value may stand.
pub(super) fn texts<'a>(source: &Source, path: &[&str], node: &'a Node) -> Result<Vec<&'a str>, CliError> {
    match &*node.value {
        Value::List(items) => items.iter().map(|item| text(source, path, item)).collect(),
        _ => Ok(vec![text(source, path, node)?]),
    }
}
