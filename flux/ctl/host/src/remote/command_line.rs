//! Separates a command line with `--on` into the flags for this machine and the words for the hosts. It does not know the
//! commands' other flags, which only Linux builds have. None of those takes a value that starts with a hyphen.

use std::ffi::OsString;

/// The hidden command that the result has.
pub const COMMAND: &str = "on-hosts";

const COMMANDS: [&str; 8] =
    ["init", "install", "describe", "exec", "uninstall", "upgrade", "backup", "hosts"];

/// The flags that stay on this machine. Each takes a value.
const LOCAL_FLAGS: &str = "--on --upload --env --env-file --package --network --roles \
    --endpoints --context --token --token-file --ca-file --cert-file --key-file --output -o --timeout --timeout-s --root";

/// Returns the command line of [`COMMAND`] that `args` stand for, or `None` if they lack `--on` or ask for help.
pub fn rewrite(args: &[OsString]) -> Option<Vec<OsString>> {
    let (mut rest, mut local, mut remote) = (args.iter(), Vec::new(), Vec::new());
    let (program, mut has_on) = (rest.next()?.clone(), false);
    while let Some(word) = rest.next() {
        let text = word.to_string_lossy();
        let is_short_output = text.starts_with("-o") && text.len() > 2;
        let flag = if is_short_output { "-o" } else { text.split('=').next().unwrap_or_default() };
        if flag == "--help" || flag == "-h" {
            return None;
        } else if text == "--" {
            remote.extend([word].into_iter().chain(rest.by_ref()).cloned());
        } else if LOCAL_FLAGS.split(' ').any(|own| own == flag) {
            has_on |= flag == "--on";
            local.push(word.clone());
            if flag == text {
                local.push(rest.next()?.clone());
            }
        } else {
            remote.push(word.clone());
        }
    }
    let takes_on = COMMANDS.iter().any(|command| remote.first().is_some_and(|first| first == command));
    (has_on && takes_on).then(|| [vec![program, COMMAND.into()], local, vec!["--".into()], remote].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(line: &str) -> Option<String> {
        let words = rewrite(&line.split(' ').map(OsString::from).collect::<Vec<_>>())?;
        Some(words.join(" ".as_ref()).into_string().unwrap())
    }

    #[test]
    fn secrets_and_credentials_stay_here_and_the_rest_is_unchanged() {
        assert_eq!(
            rewritten("ctl --token t install web --env A=b --on=a,b -ojson --why=x --env-file f -- run --env -o '$X' -- --on").unwrap(),
            "ctl on-hosts --token t --env A=b --on=a,b -ojson --env-file f -- install web --why=x -- run --env -o '$X' -- --on"
        );
        for line in [
            "ctl install web -- run --on all",
            "ctl install --on all --help",
            "ctl deploy web v2 --on a",
            "ctl upgrade --on",
        ] {
            assert_eq!(rewritten(line), None, "{line}");
        }
    }
}
