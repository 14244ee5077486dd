//! Decides which variables look like secrets, and turns output into plain text without their values. Does no I/O.

use std::collections::BTreeSet;
use std::ffi::OsStr;

use flux_input::escape::is_unsafe;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value;

use super::encodings::decodings;

const MASK: &str = "[masked]";

/// A name is that of a secret if it contains one of these, or has a word that ends in one of the next.
const PARTS: [&str; 8] =
    ["SECRET", "PASSWORD", "PASSWD", "PASSPHRASE", "CREDENTIAL", "WEBHOOK", "AUTHORIZATION", "SIGNATURE"];
const WORDS: [&str; 15] = [
    "KEY", "KEYS", "TOKEN", "TOKENS", "PASS", "PW", "PWD", "PIN", "AUTH", "SALT", "PEPPER", "DSN", "COOKIE",
    "JWT", "CREDS",
];
/// A name that ends in one of these words only says something about a secret.
const ABOUT: [&str; 12] = [
    "FILE",
    "PATH",
    "DIR",
    "DIRECTORY",
    "SOCK",
    "NAME",
    "HOST",
    "PORT",
    "DOMAIN",
    "TTL",
    "TIMEOUT",
    "VERSION",
];
/// A value whose name has one of these may be a connection string without a scheme.
const CONNECTIONS: [&str; 10] =
    ["URL", "URI", "DSN", "DB", "DATABASE", "CONN", "SOURCE", "PROXY", "ORACLE", "SQL"];
/// The words before the credentials in an `Authorization` header.
const SCHEMES: [&str; 5] = ["Bearer", "Basic", "Token", "ApiKey", "Api-Key"];
const SWITCHES: [&str; 4] = ["true", "false", "none", "null"];

/// Masking a shorter value would garble the output, and so give the value away.
const SECRET_BYTES_MIN: usize = 4;
/// The length from which a word can look like a generated key.
const RANDOM_BYTES_MIN: usize = 20;

const ESCAPED_IN_URLS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The texts to mask. None has a line feed.
#[derive(Default)]
pub struct Secrets(pub(super) BTreeSet<String>);

impl Secrets {
    /// Finds the secrets in these pairs of names and values.
    pub fn among(variables: impl IntoIterator<Item = (impl AsRef<OsStr>, impl AsRef<OsStr>)>) -> Secrets {
        let mut secrets = Secrets::default();
        variables.into_iter().for_each(|(name, value)| secrets.examine(name.as_ref(), value.as_ref()));
        secrets
    }

    /// Adds the secrets of one variable.
    pub fn examine(&mut self, name: &OsStr, value: &OsStr) {
        let (name, value) = (name.to_string_lossy(), value.to_string_lossy());
        if name == "PWD" || name == "OLDPWD" {
            return;
        }
        match serde_json::from_str(&value) {
            Ok(json @ (Value::Object(_) | Value::Array(_))) => self.examine_json(&name, &json),
            _ => self.examine_text(&name, &value),
        }
    }

    fn examine_json(&mut self, name: &str, json: &Value) {
        match json {
            Value::Object(fields) => {
                fields.iter().for_each(|(key, it)| self.examine_json(&format!("{name}_{key}"), it))
            }
            Value::Array(items) => items.iter().for_each(|item| self.examine_json(name, item)),
            Value::String(text) => self.examine_text(name, text),
            other => self.examine_text(name, &other.to_string()),
        }
    }

    fn examine_text(&mut self, name: &str, value: &str) {
        if is_secret(name, value) {
            self.add_credentials(value);
            // A list of keys, or a scheme and its token.
            value
                .split([',', ' ', ':'])
                .filter(|part| part.len() >= RANDOM_BYTES_MIN)
                .for_each(|part| self.add(part));
        }
        for url in value.split("://").skip(1).filter_map(|rest| rest.split_whitespace().next()) {
            let user = url.rsplit_once('@').map_or("", |(user, _)| user);
            match user.split_once(':') {
                Some((_, password)) => {
                    self.add(password);
                    // The last @ may belong to the query.
                    self.add(password.split_once('@').map_or("", |(shorter, _)| shorter));
                }
                None if user.len() >= RANDOM_BYTES_MIN => self.add(user),
                None => {}
            }
        }
        if let Some(password) = bare_password(name, value) {
            self.add(password);
        }
        // A query, a connection string, a list of flags or a list of headers.
        for (key, rest) in settings(value) {
            let first_word = rest.split(['?', '&', ';', ',', ' ']).next().unwrap_or_default();
            if is_secret(key, first_word) {
                self.add_credentials(setting(rest));
                if !is_scheme(first_word) {
                    self.add(first_word.trim_matches(['"', '\'']));
                }
            }
        }
    }

    /// Adds `value`, and what follows its scheme if it has the form of an `Authorization` header.
    fn add_credentials(&mut self, value: &str) {
        self.add(value);
        let decoded = percent_decode_str(value).decode_utf8_lossy();
        if let Some((_, credentials)) = decoded.split_once(' ').filter(|(first, _)| is_scheme(first)) {
            self.add(credentials.split_whitespace().next().unwrap_or_default());
        }
    }

    /// Adds each line of `value`. Its most common encodings are added too, which finds them in a line that is cut or
    /// encoded twice.
    fn add(&mut self, value: &str) {
        for line in value
            .split(['\n', '\r'])
            .flat_map(|line| [line].into_iter().chain(line.split("\\n")))
            .map(str::trim)
        {
            if line.len() < SECRET_BYTES_MIN || SWITCHES.iter().any(|word| line.eq_ignore_ascii_case(word)) {
                continue;
            }
            let json = Value::from(line).to_string();
            let forms = [
                line.to_owned(),
                json[1..json.len() - 1].to_owned(),
                line.replace('\\', "\\\\").replace('\'', "\\'"),
                utf8_percent_encode(line, ESCAPED_IN_URLS).to_string(),
                percent_decode_str(line).decode_utf8_lossy().replace('\n', ""),
            ];
            self.0.extend(forms.iter().map(|form| plain(form)).filter(|form| form.len() >= SECRET_BYTES_MIN));
        }
    }

    /// Returns `output` as plain text without secrets. If it `is_cut`, it may end with the start of one.
    pub fn mask(&self, output: &[u8], is_cut: bool) -> String {
        let (text, mut found) = (plain(&String::from_utf8_lossy(output)), Vec::new());
        let whole = text.trim_end_matches(char::REPLACEMENT_CHARACTER);
        for secret in &self.0 {
            found.extend(text.match_indices(secret.as_str()).map(|(at, _)| (at, at + secret.len())));
            let mut starts = (SECRET_BYTES_MIN..secret.len()).rev().filter_map(|length| secret.get(..length));
            if is_cut && let Some(start) = starts.find(|start| whole.ends_with(*start)) {
                found.push((whole.len() - start.len(), text.len()));
            }
        }
        for decoded in decodings(if self.0.is_empty() { "" } else { &text }) {
            for secret in &self.0 {
                let starts = memchr::memmem::find_iter(&decoded.bytes, secret);
                found.extend(starts.map(|at| decoded.origin(at, at + secret.len())));
            }
        }
        found.sort_unstable();
        let (mut masked, mut done) = (String::with_capacity(text.len()), 0);
        for (from, to) in found {
            if from >= done {
                masked.extend([&text[done..from], MASK]);
            }
            done = done.max(to);
        }
        masked + &text[done..]
    }
}

/// Returns the password of `user:password@host`, as Go's MySQL driver takes it, or of Oracle's `user/password@host`.
fn bare_password<'a>(name: &str, value: &'a str) -> Option<&'a str> {
    let name = name.to_ascii_uppercase();
    let is_connection = CONNECTIONS.iter().any(|part| name.contains(part))
        || ["@tcp(", "@unix(", "jdbc:oracle:"].iter().any(|part| value.contains(part));
    let rest = match value.split_once("jdbc:oracle:") {
        Some((_, driver)) => driver.split_once(':')?.1,
        None => value,
    };
    let (user, password) = rest.rsplit_once('@')?.0.split_once([':', '/'])?;
    let is_user = !user.is_empty() && !user.contains(char::is_whitespace) && user != "mailto";
    (is_connection && is_user && !password.starts_with("//")).then(|| password.trim_matches('"'))
}

/// Returns each key of `key=value`, `key = value`, `Key: value` and `--key value`, with the text after it.
fn settings(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.match_indices(['=', ':', ' ']).filter_map(|(at, separator)| {
        let (before, after) = (&text[..at], &text[at + 1..]);
        let is_in_key = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
        let end = if separator == "=" { before.trim_end_matches(' ') } else { before };
        let key = &end[end.trim_end_matches(is_in_key).len()..];
        let is_setting = match separator {
            "=" => true,
            ":" => after.starts_with(' '),
            _ => key.starts_with("--") && !after.starts_with('-'),
        };
        is_setting.then(|| (key, after.trim_start_matches(' ')))
    })
}

/// Returns the value at the start of `text`, without its quotes or the braces of ODBC.
fn setting(text: &str) -> &str {
    let quotes = [('"', '"'), ('\'', '\''), ('{', '}')];
    let quoted = quotes.iter().find_map(|(open, close)| text.strip_prefix(*open)?.split_once(*close));
    // A connection string ends a value at `;`, and its password may have the other separators.
    let ends: &[char] = if text.contains(';') { &[';'] } else { &['&', ','] };
    quoted.map_or_else(|| text.split(ends).next().unwrap_or_default(), |(inside, _)| inside)
}

fn is_scheme(word: &str) -> bool {
    SCHEMES.iter().any(|scheme| word.eq_ignore_ascii_case(scheme))
}

fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_ascii_uppercase();
    let words: Vec<&str> = name.split(|c: char| !c.is_ascii_alphabetic()).collect();
    let is_named = PARTS.iter().any(|part| name.contains(part))
        || words.iter().any(|word| WORDS.iter().any(|end| word.ends_with(end)));
    let is_about = words.last().is_some_and(|word| ABOUT.contains(word));
    value.contains("PRIVATE KEY-----") || (!is_about && (is_named || looks_random(value)))
}

fn looks_random(value: &str) -> bool {
    let classes = [u8::is_ascii_uppercase, u8::is_ascii_lowercase, u8::is_ascii_digit];
    value.len() >= RANDOM_BYTES_MIN
        && !value.starts_with(['/', '.', '-'])
        && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=_-.".contains(&byte))
        && classes.iter().all(|class| value.as_bytes().iter().any(class))
}

/// Removes colours and cursor movements, and replaces the other control characters but tabs and line feeds.
fn plain(text: &str) -> String {
    let (mut plain, mut chars) = (String::with_capacity(text.len()), text.chars().peekable());
    while let Some(c) = chars.next() {
        match c {
            '\x1b' if chars.next_if_eq(&'[').is_some() => {
                while chars.next_if(|c| (' '..='?').contains(c)).is_some() {}
                chars.next_if(|c| ('@'..='~').contains(c));
            }
            '\r' if matches!(chars.peek(), None | Some('\n')) => {}
            '\r' => plain.push(' '),
            '\n' | '\t' => plain.push(c),
            _ => plain.push(if is_unsafe(c) { char::REPLACEMENT_CHARACTER } else { c }),
        }
    }
    plain
}
