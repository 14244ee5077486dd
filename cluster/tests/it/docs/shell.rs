//! Finds the `registryctl` command lines in a shell script.

use std::{
    iter::{Peekable, from_fn},
    mem,
    str::Chars,
};

/// The programs and keywords whose later words are a command.
const WRAPPERS: &str =
    "! { cargo do docker else env exec flux-cluster if ssh sudo then time until watch while";

/// Returns the words of each `registryctl` command in `script`, including those in quoted scripts and substitutions.
pub fn registryctl_lines(script: &str) -> Vec<Vec<String>> {
    let mut lines = Vec::new();
    for words in commands(script) {
        let program = words.iter().position(|word| !word.contains('=')).unwrap_or(words.len());
        let is_wrapped = words.get(program).is_some_and(|word| WRAPPERS.split(' ').any(|it| it == word));
        let start = words.iter().position(|word| word == "registryctl" || word.ends_with("/registryctl"));
        if let Some(start) = start.filter(|&start| start == program || is_wrapped) {
            lines.push(words[start..].to_vec());
        }
        for word in words.iter().filter(|word| word.contains("registryctl ")) {
            lines.extend(registryctl_lines(&word.replace("$(", "(")));
        }
    }
    lines
}

/// Splits `script` into simple commands, without comments, redirections and here-documents. Variables are not expanded.
fn commands(script: &str) -> Vec<Vec<String>> {
    let mut chars = script.chars().peekable();
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut document_end = None;
    while let Some(&next) = chars.peek() {
        match next {
            '#' => while chars.next_if(|&c| c != '\n').is_some() {},
            '<' | '>' => {
                let operator = String::from_iter(from_fn(|| chars.next_if(|&c| "<>&".contains(c))));
                while chars.next_if_eq(&' ').is_some() {}
                let target = word(&mut chars);
                if operator == "<<" {
                    document_end = target;
                }
            }
            '\n' | ';' | '&' | '|' | '(' | ')' => {
                chars.next();
                commands.push(mem::take(&mut words));
                if let Some(end) = document_end.take_if(|_| next == '\n') {
                    while chars.peek().is_some() && until(&mut chars, '\n') != end {}
                }
            }
            ' ' | '\t' => {
                chars.next();
            }
            _ => {
                let word = word(&mut chars);
                let is_descriptor = word.as_deref() == Some("2") && chars.peek() == Some(&'>');
                words.extend(word.filter(|_| !is_descriptor));
            }
        }
    }
    commands.push(words);
    commands
}

/// Reads one word and removes its quotes. Returns `None` if there is only a line continuation.
fn word(chars: &mut Peekable<Chars<'_>>) -> Option<String> {
    let mut word: Option<String> = None;
    while let Some(next) = chars.next_if(|&c| !" \t\n;&|()<>".contains(c)) {
        let part = match next {
            '\\' => match chars.next() {
                None | Some('\n') => continue,
                Some(escaped) => escaped.to_string(),
            },
            '\'' | '"' => until(chars, next),
            '$' if chars.peek() == Some(&'(') => format!("${})", until(chars, ')')),
            _ => next.to_string(),
        };
        word.get_or_insert_default().push_str(&part);
    }
    word
}

/// Returns the text before `end`, and consumes both.
fn until(chars: &mut Peekable<Chars<'_>>, end: char) -> String {
    chars.take_while(|&c| c != end).collect()
}

#[test]
fn script_yields_its_registryctl_lines() {
    let script = r#"
sudo A=1 registryctl a 'b c' \
  --d "" 2>&1 | jq .  # registryctl comment
ln -s cluster registryctl && X=$(registryctl e) > file
cat <<'END'
registryctl text, which isn't a command
END
sh -c 'registryctl f; true'
"#;
    let lines = Vec::from_iter(registryctl_lines(script).iter().map(|words| words.join("|")));
    assert_eq!(lines, ["registryctl|a|b c|--d|", "registryctl|e", "registryctl|f"]);
}
