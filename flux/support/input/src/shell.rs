//! Writes the commands that messages give the user to paste. A client chooses the names in them, and an operator runs them.

use std::fmt::{Display, Write as _};

use crate::escape::is_unsafe;

/// Returns a command in which each `{}` is replaced by a value, as in `command!("registryctl logs {} --host {}", service, host)`.
///
/// The shell passes each value on unchanged, and the program does not take one for a flag. A word that follows a flag must be
/// that flag's value.
#[macro_export]
macro_rules! command {
    ($template:literal $(, $value:expr)+ $(,)?) => {{
        // The compiler counts the values.
        if false {
            let _ = format_args!($template $(, $value)+);
        }
        $crate::shell::fill($template, &[$(&$value),+])
    }};
}

#[doc(hidden)]
pub fn fill(template: &str, values: &[&dyn Display]) -> String {
    let mut values = values.iter();
    // The words from the first operand that looks like a flag go last, behind `--`.
    let (mut words, mut operands) = (Vec::<String>::new(), Vec::new());
    let (mut follows_flag, mut has_flags) = (false, false);
    for pattern in template.split(' ') {
        let mut parts = pattern.split("{}");
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            text += &values.next().map(ToString::to_string).unwrap_or_default();
            text += part;
        }
        let is_flag = pattern.starts_with('-');
        let looks_like_flag = !is_flag && text.starts_with('-');
        has_flags |= is_flag;
        match words.last_mut() {
            Some(flag) if looks_like_flag && follows_flag => *flag = format!("{flag}={}", word(&text)),
            _ if looks_like_flag || !operands.is_empty() && !has_flags => operands.push(word(&text)),
            _ => words.push(word(&text)),
        }
        follows_flag = is_flag;
    }
    if !operands.is_empty() {
        words.push("--".to_owned());
    }
    [words, operands].concat().join(" ")
}

/// Returns a command that has one operand, and `flags` that are already quoted.
pub fn with_flags(command: &str, operand: &str, flags: &str) -> String {
    match operand.starts_with('-') {
        true => format!("{command} {flags} -- {}", word(operand)),
        false => format!("{command} {} {flags}", word(operand)),
    }
}

/// Joins `words` so that a shell splits them again.
pub fn line(words: &[impl AsRef<str>]) -> String {
    Vec::from_iter(words.iter().map(|text| word(text.as_ref()))).join(" ")
}

/// Quotes `text` for a POSIX shell, if it needs quoting.
pub fn word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:,@=%".contains(c);
    // zsh expands a word that starts with `=`.
    if !text.is_empty() && !text.starts_with('=') && text.chars().all(is_plain) {
        return text.to_owned();
    }
    let (mut quoted, mut chars) = (String::from('\''), text.chars().peekable());
    let needs_printf = |c: char| c == '`' || is_unsafe(c) && c != '\n';
    while let Some(c) = chars.next() {
        match c {
            '\'' => quoted += r"'\''",
            // In fish, a backslash between single quotes escapes another one or the closing quote.
            '\\' if chars.peek().is_none_or(|next| "'\\".contains(*next) || needs_printf(*next)) => {
                quoted += r"'\\'"
            }
            // A backtick would end the command in its message, and a terminal must not get the others.
            _ if needs_printf(c) => {
                quoted += "'\"$(printf '";
                for byte in c.to_string().bytes() {
                    write!(quoted, "\\{byte:03o}").expect("writing to a String cannot fail");
                }
                quoted += "')\"'";
            }
            _ => quoted.push(c),
        }
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn shell_gets_each_word_back() {
        let words = [
            "web",
            "",
            "a b",
            "a;echo b",
            "$(echo a)",
            "`echo a`",
            "it's",
            "\"",
            "\\",
            "a\\'b",
            "*",
            "~",
            "#a",
            "=ls",
        ];
        let words =
            [&words[..], &["{a,b}", "a\nb", "a\tb", "\u{1b}[2J", "a\\\u{202e}b", "größe", "!!"]].concat();
        let quoted = line(&words);
        assert!(!quoted.contains(|c| c == '`' || is_unsafe(c) && c != '\n'), "{quoted:?}");
        let output = Command::new("sh").args(["-c", &format!("printf '%s|' {quoted}")]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), words.join("|") + "|");
    }

    #[test]
    fn value_is_never_taken_for_a_flag() {
        assert_eq!(command!("ctl logs {} --host {}", "web", "a"), "ctl logs web --host a");
        assert_eq!(command!("ctl logs {} --host {}", "-w x", "-a"), "ctl logs --host=-a -- '-w x'");
        assert_eq!(
            command!("ctl deploy {} VERSION --upload DIR", "--force"),
            "ctl deploy --upload DIR -- --force VERSION"
        );
        assert_eq!(with_flags("ctl set", "-w", "--add"), "ctl set --add -- -w");
        assert_eq!(command!("systemctl status flux-run@{}", "-a;{}"), "systemctl status 'flux-run@-a;{}'");
    }
}
