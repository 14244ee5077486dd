//! Reads the configuration file. Each key is a flag in camel case, and its value goes through that flag's parser, so
//! the two cannot differ.

use std::{
    error::Error as _,
    ffi::OsString,
    path::{Path, PathBuf},
};

use clap::{
    Arg, ArgAction, Command, CommandFactory, Parser, ValueHint, builder::Resettable, parser::ValueSource,
};
use flux_config::{
    input_file::{self, Streams},
    suggest::closest,
    yaml::{self, Entry, Location, Node, Problem, Value},
};

use crate::cli::Args;

/// Maximum size of the file. One that sets every key takes 2 KB.
const FILE_MEBIBYTES_MAX: u64 = 1;

/// The number of characters of a key or value that a message quotes.
const QUOTE_CHARS_MAX: usize = 80;

/// The two ways of entering a cluster. A flag or variable for one overrides a key for the other.
const ORIGINS: [&str; 2] = ["members", "join"];

/// The keys that a file has contributed, for error messages.
#[derive(Debug, Default)]
pub struct File {
    path: PathBuf,
    /// The flag of each key that is in effect, without dashes, and the key's position.
    keys: Vec<(String, Location)>,
}

/// Returns the arguments that have a key.
pub fn settings() -> Vec<Arg> {
    Args::command().get_arguments().filter(|arg| flag(arg) != "config").cloned().collect()
}

/// Returns the flag of `arg`, without dashes.
pub fn flag(arg: &Arg) -> &str {
    arg.get_long().unwrap_or_default()
}

/// Converts a flag without dashes to its key.
pub fn key(flag: &str) -> String {
    let mut words = flag.split('-');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |key, word| key + &word[..1].to_uppercase() + &word[1..])
}

/// Returns whether `arg` takes a list.
pub fn is_list(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
}

/// Fills in what `args` leave unset from the file that they name, if they name one.
pub fn apply(args: &Args, streams: Streams) -> Result<(Args, File), String> {
    let Some(path) = &args.config else { return Ok((args.clone(), File::default())) };
    let text = input_file::read(path, FILE_MEBIBYTES_MAX, streams).and_then(|bytes| input_file::text(&bytes));
    let text = text.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let mut file = File { path: path.clone(), keys: Vec::new() };
    let (settings, sources) = (settings(), &args.sources);
    let mut words = vec![OsString::from("registry-node")];
    // A pipe has no directory.
    let base = path.parent().filter(|_| path.is_file() && !path.starts_with("/dev")).unwrap_or(Path::new(""));
    for (arg, at, own) in read(&text, &settings, base).map_err(|problem| file.locate(&problem))? {
        let id = arg.get_id().as_str();
        let rivals = if ORIGINS.contains(&id) { &ORIGINS[..] } else { &[id][..] };
        if !rivals.iter().any(|id| sources.is_explicit(id)) {
            words.extend(own);
            file.keys.push((flag(arg).to_owned(), at));
        }
    }
    // The parser reads the environment again by itself.
    for arg in &settings {
        let id = arg.get_id().as_str();
        if sources.origin(id) == Some(ValueSource::CommandLine) {
            words.extend(sources.values(id).into_iter().map(|value| word(arg, value)));
        }
    }
    let merged = Args::try_parse_from(words).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok((merged, file))
}

impl File {
    /// Rewrites a message about flags: those that the file has set become keys, and the first gives the position.
    pub fn attribute(&self, message: &str) -> String {
        let mut at = None;
        let words = message.split(' ').map(|word| {
            let name = word.trim_end_matches([':', ',', ';', '.']).strip_prefix("--");
            match self.keys.iter().find(|(flag, _)| Some(flag.as_str()) == name) {
                Some((flag, location)) => {
                    at.get_or_insert(*location);
                    key(flag) + &word[flag.len() + 2..]
                }
                None => word.to_owned(),
            }
        });
        // Some messages name the flag and then the key in parentheses.
        let mut words: Vec<String> = words.collect();
        words.dedup_by(|next, word| *next == format!("({word})"));
        let message = words.join(" ");
        if at.is_some() { self.locate(&Problem { at, message }) } else { message }
    }

    fn locate(&self, Problem { at, message }: &Problem) -> String {
        let place = at.map(|at| format!(":{}:{}", at.line, at.column)).unwrap_or_default();
        format!("{}{place}: {message}", self.path.display())
    }
}

/// A key of the file: its argument, its position, and the words that set it on a command line.
type Setting<'a> = (&'a Arg, Location, Vec<OsString>);

/// Parses and validates every key, also one that a flag overrides. Relative paths start at `base`.
fn read<'a>(text: &str, settings: &'a [Arg], base: &Path) -> Result<Vec<Setting<'a>>, Problem> {
    // A failed template must not start a new, open cluster.
    let empty =
        || Problem { at: None, message: "the file has no settings; add one, or omit --config".into() };
    let root = yaml::parse(text)?.ok_or_else(empty)?;
    let Value::Map(entries) = &*root.value else {
        // The text is not quoted, because a token file may have been named by mistake.
        return Err(Problem::new(root.at, "expected lines of the form \"key: value\", such as \"id: 1\""));
    };
    let mut parser = Args::command().mut_args(|arg| arg.env(Resettable::Reset));
    let mut found: Vec<Setting<'a>> = Vec::new();
    for entry in entries {
        let arg = settings.iter().find(|arg| key(flag(arg)) == *entry.key);
        let arg = arg.ok_or_else(|| unknown_key(entry, settings))?;
        if ORIGINS.contains(&flag(arg)) && found.iter().any(|(other, ..)| ORIGINS.contains(&flag(other))) {
            let why = "members and join exclude each other: members creates a cluster, and join enters a running one";
            return Err(Problem::new(entry.at, why));
        }
        let words = words(arg, &entry.value, base, &mut parser);
        let name_key = |Problem { at, message }| Problem { at, message: format!("{}: {message}", entry.key) };
        found.push((arg, entry.at, words.map_err(name_key)?));
    }
    Ok(found)
}

/// Converts the value of one key to command line words.
fn words(arg: &Arg, node: &Node, base: &Path, parser: &mut Command) -> Result<Vec<OsString>, Problem> {
    if !arg.get_action().takes_values() {
        let is_on = yaml::boolean(scalar(node)?).map_err(|why| Problem::new(node.at, why))?;
        return Ok(is_on.then(|| word(arg, OsString::new())).into_iter().collect());
    }
    let values = if is_list(arg) { items(node)? } else { vec![(node.at, scalar(node)?.to_owned())] };
    if values.is_empty() && flag(arg) == "members" {
        return Err(Problem::new(node.at, "lists no node; remove the key for a cluster of one"));
    }
    let convert = |(at, text): (Location, String)| {
        let is_path = arg.get_value_hint() == ValueHint::AnyPath;
        let word = word(arg, if is_path { base.join(&text).into() } else { OsString::from(&text) });
        match parser.try_get_matches_from_mut([OsString::from("registry-node"), word.clone()]) {
            Ok(_) => Ok(word),
            Err(error) => {
                let why = error.source().map_or_else(|| error.kind().to_string(), ToString::to_string);
                Err(Problem::new(at, format!("invalid value {}: {why}", quote(&text))))
            }
        }
    };
    values.into_iter().map(convert).collect()
}

fn word(arg: &Arg, value: OsString) -> OsString {
    let mut word = OsString::from(format!("--{}", flag(arg)));
    if arg.get_action().takes_values() {
        word.extend([OsString::from("="), value]);
    }
    word
}

fn scalar(node: &Node) -> Result<&str, Problem> {
    let why = match &*node.value {
        Value::Scalar { text, .. } if yaml::has_variable(text) => {
            "variables are not expanded; remove the key and set its REGISTRY_ variable instead"
        }
        Value::Scalar { text, .. } if !text.trim().is_empty() => return Ok(text.trim()),
        Value::Scalar { .. } | Value::Null => "has no value; give it one, or remove it",
        Value::List(_) => "expected one value, not a list; put a value that starts with [ in quotes",
        Value::Map(_) => "expected one value, not a block of keys",
    };
    Err(Problem::new(node.at, why))
}

/// Returns the items of a list. A block of keys stands for items of the form `KEY=VALUE[,VALUE]`.
fn items(node: &Node) -> Result<Vec<(Location, String)>, Problem> {
    let pair = |Entry { key, at, value }: &Entry| -> Result<(Location, String), Problem> {
        let values = match &*value.value {
            Value::List(values) => values.iter().map(scalar).collect::<Result<Vec<_>, _>>()?,
            _ => vec![scalar(value)?],
        };
        Ok((*at, format!("{key}={}", values.join(","))))
    };
    match &*node.value {
        Value::List(list) => Ok(list.iter().map(items).collect::<Result<Vec<_>, _>>()?.concat()),
        Value::Map(entries) => entries.iter().map(pair).collect(),
        _ => Ok(vec![(node.at, scalar(node)?.to_owned())]),
    }
}

fn unknown_key(Entry { key: name, at, value }: &Entry, settings: &[Arg]) -> Problem {
    let keys: Vec<String> = settings.iter().map(|arg| key(flag(arg))).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let inner = match &*value.value {
        Value::Map(entries) => entries.first().map(|entry| &*entry.key),
        _ => None,
    };
    let flattened =
        inner.and_then(|inner| closest(&format!("{name}{inner}"), &keys).or_else(|| closest(inner, &keys)));
    let quoted = quote(name);
    let message = match (yaml::separator_hint(name), closest(name, &keys), flattened) {
        (Some(hint), ..) => hint,
        (_, Some(near), _) => format!("unknown key {quoted}, did you mean {near:?}?"),
        (_, _, Some(flat)) => {
            format!("unknown key {quoted}; keys are not nested, so write {flat:?} without indentation")
        }
        _ => format!("unknown key {quoted}; expected one of {}", keys.join(", ")),
    };
    Problem::new(*at, message)
}

fn quote(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTE_CHARS_MAX).collect::<String>())
}
