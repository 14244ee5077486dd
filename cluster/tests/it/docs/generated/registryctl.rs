//! The list of `registryctl`'s commands. It has the first sentence of each help text, and describes a shared flag once.

use std::collections::BTreeMap;

use clap::{Arg, Command};
use testkit::docs::{assert_current, table};

use super::{
    flags::{row, visible_arguments},
    sentence,
};

/// The row of each flag that has been described, with the anchor of its section.
type Described = BTreeMap<[String; 2], String>;

#[test]
fn registryctl_flags_are_current() {
    let program = flux::cli::command();
    let global = visible_arguments(&program).into_iter().map(short_row);
    let blocks = [
        ("global".into(), table(["Flag", "Description"], global)),
        ("commands".into(), sections(&program, "registryctl", &mut Described::new())),
    ];
    assert_current("registryctl flags", &blocks);
}

/// Returns a section for each command below `parent`, which is called `path`.
fn sections(parent: &Command, path: &str, described: &mut Described) -> String {
    let mut text = String::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{path} {}", command.get_name());
        if !command.is_subcommand_required_set() {
            text += &section(command, &path, described);
        }
        text += &sections(command, &path, described);
    }
    text
}

fn section(command: &Command, path: &str, described: &mut Described) -> String {
    let anchor = path.replace(' ', "-");
    let mut operands = Vec::new();
    let mut rows = Vec::new();
    let mut shared = Vec::new();
    for arg in visible_arguments(command) {
        let cells = short_row(arg);
        let Some(flag) = arg.get_long() else {
            operands.push(cells[0].replace('`', ""));
            continue;
        };
        match described.get(&cells) {
            Some(first) => shared.push(format!("[`--{flag}`](#{first})")),
            None => {
                described.insert(cells.clone(), anchor.clone());
                rows.push(cells);
            }
        }
    }

    let about = sentence(&command.get_about().expect("a command has a help text").to_string());
    let mut text = format!("### `{path}`\n\n{}", first_sentence(&about));
    if !operands.is_empty() {
        text += &format!(" Arguments: `{}`.", operands.join(" "));
    }
    if !shared.is_empty() {
        text += &format!(" Shared flags: {}.", shared.join(", "));
    }
    text += "\n\n";
    if !rows.is_empty() {
        text += &(table(["Flag", "Description"], rows) + "\n");
    }
    text
}

/// Returns the syntax of `arg`, and the first sentence of its description with its choices, default and variable.
fn short_row(arg: &Arg) -> [String; 2] {
    let [syntax, variable, default, description] = row(arg);
    let mut text = first_sentence(&description).to_owned();
    if let Some(start) = description.find(" One of `") {
        text += first_sentence(&description[start..]);
    }
    if !default.is_empty() {
        text += &format!(" Default: {default}.");
    }
    if !variable.is_empty() {
        text += &format!(" Variable: {variable}.");
    }
    [syntax, text]
}

fn first_sentence(text: &str) -> &str {
    text.find(". ").map_or(text, |end| &text[..=end])
}
