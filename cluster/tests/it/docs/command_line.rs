//! Checks the help of `registryctl`, and parses the command lines that the help and the manual show.

use std::ffi::OsString;

use clap::{
    Command,
    error::{ContextKind, ErrorKind},
};

use super::{markdown::pages, shell::registryctl_lines};

/// Two screens.
const HELP_LINES_MAX: usize = 80;

/// Returns what `registryctl LINE` prints on a terminal with 80 columns.
fn help(line: &str) -> String {
    let words = ["registryctl"].into_iter().chain(line.split(' '));
    let error = flux::cli::command().term_width(80).try_get_matches_from(words).expect_err("it prints help");
    assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{error}");
    error.to_string()
}

/// Returns the first words of the lines below `heading`.
fn listed<'a>(help: &'a str, heading: &str) -> Vec<&'a str> {
    let lines = help.lines().skip_while(|line| *line != heading).skip(1);
    lines.map_while(|line| line.split_whitespace().next()).collect()
}

/// Parses a command line. A value that is a shell variable or a placeholder, such as `$HASH` or `PID`, need not be valid.
fn parse(words: &[String]) -> Result<(), String> {
    let is_placeholder = |value: String| {
        value.contains(['$', '…'])
            || value.contains("...")
            || value.len() > 1 && value.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
    };
    let mut result = flux::cli::command().try_get_matches_from(words);
    if let Err(error) = &result
        && error.get(ContextKind::InvalidValue).is_some_and(|value| is_placeholder(value.to_string()))
    {
        result = with_any_values(flux::cli::command()).try_get_matches_from(words);
    }
    match result {
        Err(error) if error.use_stderr() => {
            let message = error.to_string();
            Err(format!("{}\n    {}", words.join(" "), message.split("\n\n").next().unwrap_or_default()))
        }
        _ => Ok(()),
    }
}

fn with_any_values(command: Command) -> Command {
    let command = command.mut_args(|arg| match arg.get_action().takes_values() {
        true => arg.value_parser(clap::value_parser!(OsString)),
        false => arg,
    });
    command.mut_subcommands(with_any_values)
}

/// Returns the command lines in the examples of `command`.
fn examples(command: &Command) -> Vec<Vec<String>> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    text.lines().filter(|line| line.starts_with("  ")).flat_map(registryctl_lines).collect()
}

#[test]
fn help_lists_every_command_in_a_group_on_two_screens() {
    let text = help("--help");
    assert_eq!(text, help("-h"));
    assert!(text.lines().count() <= HELP_LINES_MAX && text.lines().all(|line| line.len() <= 80), "{text}");

    let headings = Vec::from_iter(text.lines().filter(|line| line.ends_with(':')));
    assert_eq!(headings[0], "Common commands:");
    let names = Vec::from_iter(headings.iter().flat_map(|heading| listed(&text, heading)));
    let program = flux::cli::command();
    for command in program.get_subcommands().filter(|command| !command.is_hide_set()) {
        let count = names.iter().filter(|name| **name == command.get_name()).count();
        assert_eq!(count, 1, "`{}` must be in one group of flux/ctl/src/help.rs", command.get_name());
    }
    for flag in program.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(clap::Arg::get_long) {
        assert!(text.contains(&format!("--{flag} ")), "flux/ctl/src/help.rs does not list --{flag}");
    }
}

#[test]
fn every_flag_of_run_and_install_has_a_heading() {
    let program = flux::cli::command();
    for name in ["run", "install"] {
        for arg in program.find_subcommand(name).expect("the command exists").get_arguments() {
            let is_placed = arg.is_positional() || arg.is_hide_set() || arg.get_help_heading().is_some();
            assert!(is_placed, "`{}` of `{name}` is in no group of flux/ctl/src/help.rs", arg.get_id());
        }
        assert_eq!(listed(&help(&format!("{name} --help")), "Containers:")[0], "--image");
    }
}

#[test]
fn common_commands_have_examples_and_all_examples_parse() {
    let program = flux::cli::command();
    let text = help("--help");
    for name in listed(&text, "Common commands:") {
        let lines = examples(program.find_subcommand(name).expect("the command exists"));
        assert!(lines.iter().any(|words| words[1] == name), "the help of `{name}` has no example");
    }
    let mut commands = vec![&program];
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands());
        for words in examples(command) {
            parse(&words).unwrap_or_else(|error| panic!("{error}"));
        }
    }
}

#[test]
fn old_names_are_hidden_and_keep_their_meaning() {
    for (old, new, id, value) in [
        ("services --timeout-s 90", "services --timeout 1m30s", "timeout_s", "90"),
        ("cluster promote 4 --wait-s 120", "cluster promote 4 --wait-timeout 2m", "wait_s", "120"),
        ("cluster replace 1 u --wait-s 7", "cluster replace 1 u --wait-timeout 7s", "wait_s", "7"),
        ("invite --uses 3", "invite --max-uses 3", "uses", "3"),
        ("status pay-1 draining", "set-status pay-1 draining", "id", "pay-1"),
    ] {
        // Returns the command's path and the value of `id`.
        let read = |line: &str| {
            let line = format!("registryctl {line}");
            let mut matches = flux::cli::command().try_get_matches_from(line.split(' ')).expect("it parses");
            let mut path = String::new();
            while let Some((name, inner)) = matches.remove_subcommand() {
                path += &format!("{name} ");
                matches = inner;
            }
            let seconds = matches.try_get_one::<u64>(id).map(|it| it.map(u64::to_string));
            let count = matches.try_get_one::<u32>(id).map(|it| it.map(u32::to_string));
            let text = matches.try_get_one::<String>(id).map(|it| it.cloned());
            (path, seconds.or(count).or(text).expect("the type is known").expect("it has a value"))
        };
        let (path, parsed) = read(old);
        assert_eq!(parsed, value, "{old}");
        assert_eq!(read(new), (path.clone(), parsed), "{new}");
        let text = help(&format!("{path}--help"));
        assert!(!["--timeout-s", "--wait-s", "--uses"].iter().any(|old| text.contains(old)), "{text}");
    }
}

#[test]
fn command_lines_of_the_manual_parse() {
    let mut count = 0;
    let mut errors = Vec::new();
    for page in pages() {
        let scripts = page.blocks("sh").map(|block| (block.line, block.text.clone()));
        let transcripts = page
            .blocks("console")
            .flat_map(|block| block.transcript().into_iter().map(|(command, _)| (block.line, command)));
        for (line, script) in scripts.chain(transcripts) {
            for words in registryctl_lines(&script) {
                count += 1;
                if let Err(error) = parse(&words) {
                    errors.push(format!("{}:{line}: {error}", page.path.display()));
                }
            }
        }
    }
    assert!(errors.is_empty(), "invalid command lines:\n{}", errors.join("\n"));
    assert!(count > 100, "only {count} command lines were found");
}

#[test]
fn wrong_command_lines_are_found_behind_a_placeholder() {
    let parses = |line: &str| parse(&registryctl_lines(line)[0]).is_ok();
    assert!(parses("registryctl reload $MAINPID --supervisor"));
    for wrong in ["reload $MAINPID --superviser", "reload soon", "deploy web", "depoly web v2"] {
        assert!(!parses(&format!("registryctl {wrong}")), "{wrong}");
    }
}
