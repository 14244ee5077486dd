//! The tables of the servers' commands and flags, from their parsers.

use std::collections::BTreeMap;

use clap::{Arg, Command, CommandFactory as _};
use testkit::docs::{assert_current, table};

use super::{camel_case, code, sentence};

const COLUMNS: [&str; 4] = ["Argument", "Variable", "Default", "Description"];

/// The rows of the flags that a page has described, each with the command whose table has it.
type Described = BTreeMap<[String; 4], String>;

#[test]
fn node_flags_are_current() {
    let command = registry_node::Args::command();
    let mut sections = BTreeMap::<_, Vec<_>>::new();
    for arg in command.get_arguments() {
        let flag = arg.get_long().expect("a node has no positional arguments");
        let [_, variable, default, description] = row(arg);
        // The page gives this rule in place of a column.
        assert_eq!(variable, format!("`REGISTRY_{}`", flag.to_uppercase().replace('-', "_")));
        let key = if flag == "config" { String::new() } else { code(&camel_case(flag)) };
        let section = sections.entry(arg.get_help_heading().unwrap_or("General")).or_default();
        section.push([key, format!("`--{flag}`"), default, description]);
    }
    let block =
        |(name, rows): (&str, _)| (name.into(), table(["Key", "Flag", "Default", "Description"], rows));
    let mut blocks = Vec::from_iter(sections.into_iter().map(block));
    blocks.push(("commands".into(), subcommands(&command, "registry-node", &mut Described::new())));
    assert_current("registry-node flags", &blocks);
}

#[test]
fn balancer_flags_are_current() {
    assert_current("balancer flags", &[("all".into(), flags(&balancer::Args::command()))]);
}

/// Returns a section for each command below `parent`, which is called `path`.
fn subcommands(parent: &Command, path: &str, described: &mut Described) -> String {
    let mut text = String::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{path} {}", command.get_name());
        if !command.is_subcommand_required_set() {
            let about = command.get_long_about().or(command.get_about()).expect("a command has a help text");
            text += &format!("### `{path}`\n\n{}", sentence(&about.to_string()));
            text.extend(command.get_visible_aliases().map(|alias| format!(" Alias: `{alias}`.")));
            text += "\n\n";
            text += &arguments(command, &path, described);
        }
        text += &subcommands(command, &path, described);
    }
    text
}

/// Returns the table of a command's arguments. A flag whose row an earlier command has becomes a link to that command.
fn arguments(command: &Command, path: &str, described: &mut Described) -> String {
    let (mut rows, mut repeated) = (Vec::new(), BTreeMap::<String, Vec<String>>::new());
    for arg in visible_arguments(command) {
        let cells = row(arg);
        let first = described.entry(cells.clone()).or_insert_with(|| path.to_owned());
        match arg.get_long() {
            Some(long) if first.as_str() != path => {
                repeated.entry(first.clone()).or_default().push(format!("`--{long}`"))
            }
            _ => rows.push(cells),
        }
    }
    let mut text = if rows.is_empty() { String::new() } else { table(COLUMNS, rows) + "\n" };
    for (first, names) in repeated {
        let (_, name) = first.split_once(' ').expect("a path starts with the program");
        text +=
            &format!("Flags shared with [`{name}`](#{}): {}.\n\n", first.replace(' ', "-"), names.join(", "));
    }
    text
}

fn flags(command: &Command) -> String {
    table(COLUMNS, visible_arguments(command).into_iter().map(row))
}

/// Returns the arguments that the help lists, with the positional ones first.
pub(super) fn visible_arguments(command: &Command) -> Vec<&Arg> {
    let mut args = Vec::from_iter(command.get_arguments().filter(|arg| !arg.is_hide_set()));
    args.sort_by_key(|arg| !arg.is_positional());
    args
}

/// Returns the syntax, the variable, the default and the description of `arg`.
pub(super) fn row(arg: &Arg) -> [String; 4] {
    let takes_value = arg.get_action().takes_values();
    let value = arg.get_value_names().and_then(<[_]>::first);
    let value = value.map_or_else(|| arg.get_id().as_str().to_uppercase(), ToString::to_string);
    let short = arg.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let syntax = match arg.get_long() {
        Some(long) if takes_value => format!("{short}`--{long} {value}`"),
        Some(long) => format!("{short}`--{long}`"),
        None if arg.is_last_set() => format!("`-- {value}`"),
        None if arg.is_required_set() => code(&value),
        None => format!("`[{value}]`"),
    };

    let mut help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    assert!(!help.is_empty(), "{syntax} needs a help text");
    let variable = take_note(&mut help, "env");
    let variable =
        variable.unwrap_or_else(|| arg.get_env().unwrap_or_default().to_string_lossy().into_owned());
    let defaults = Vec::from_iter(arg.get_default_values().iter().map(|value| value.to_string_lossy()));
    let default = match take_note(&mut help, "default") {
        Some(words) if words.contains(' ') => sentence(&words).trim_end_matches('.').to_owned(),
        Some(value) => code(&value),
        None => code(&defaults.join(",")),
    };

    let mut description = sentence(&help);
    let choices = arg.get_possible_values().into_iter().filter(|choice| takes_value && !choice.is_hide_set());
    let choices = Vec::from_iter(choices.map(|choice| code(choice.get_name())));
    if !choices.is_empty() {
        description += &format!(" One of {}.", choices.join(", "));
    }
    description
        .extend(arg.get_all_aliases().into_iter().flatten().map(|alias| format!(" Alias: `--{alias}`.")));
    [syntax, code(&variable), default, description]
}

/// Removes `[LABEL: VALUE]` from a help text, and returns the value.
fn take_note(help: &mut String, label: &str) -> Option<String> {
    let (before, rest) = help.split_once(&format!(" [{label}: "))?;
    let (value, after) = rest.split_once(']').expect("the bracket is closed");
    let value = value.to_owned();
    *help = format!("{before}{after}");
    Some(value)
}
