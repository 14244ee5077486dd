//! Parses an `htpasswd` file. The fuzzer includes this file, so it uses nothing else of the package.
//!
//! bcrypt uses only the first 72 bytes of a password.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The maximum size of a file, which is enough for 10,000 users.
pub const MEBIBYTES_MAX: u64 = 1;

/// The maximum length of a user's name, as in Apache's `htpasswd`.
const NAME_BYTES_MAX: usize = 255;

/// The bcrypt costs that `htpasswd -C` accepts. The highest takes about ten seconds for each check.
const COSTS: RangeInclusive<u32> = 4..=17;

/// The contents of a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Htpasswd {
    /// The bcrypt hash of each user.
    pub hashes: BTreeMap<String, String>,
    /// Why lines were left out, each with its number. A message never quotes a hash or a password.
    pub problems: Vec<String>,
}

/// Parses lines of the form `NAME:HASH` or `NAME:HASH:COMMENT`. A `#` starts a comment at the start of a line or after a hash.
pub fn parse(text: &str) -> Htpasswd {
    let (mut file, mut seen) = (Htpasswd::default(), BTreeSet::new());
    let text = text.replace("\r\n", "\n");
    for (line, number) in text.split(['\n', '\r']).map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let mut fields = line.split(':').map(str::trim);
        let name = fields.next().unwrap_or_default();
        let hash = fields.next().and_then(|hash| hash.split('#').next()).map(str::trim_end);
        let problem = match (name, hash) {
            ("", _) | (_, None) => "expected NAME:HASH; add users with htpasswd -B FILE NAME".to_owned(),
            (name, _) if name.len() > NAME_BYTES_MAX || name.contains(char::is_control) => {
                format!("a name must have at most {NAME_BYTES_MAX} bytes and no control characters")
            }
            (name, _) if !seen.insert(name) => {
                // Either line may hold the password that was meant to be revoked.
                file.hashes.remove(name);
                format!("the user {name:?} appears twice; remove one line")
            }
            (name, Some(hash)) => match check(hash) {
                Ok(()) => {
                    file.hashes.insert(name.to_owned(), hash.to_owned());
                    continue;
                }
                Err(why) => format!("the password of {name:?} {why}"),
            },
        };
        file.problems.push(format!("line {number}: {problem}"));
    }
    file
}

fn check(hash: &str) -> Result<(), &'static str> {
    match hash.parse::<bcrypt::HashParts>() {
        Ok(parts) if COSTS.contains(&parts.get_cost()) => Ok(()),
        Ok(_) => Err("has a bcrypt cost outside 4 to 17; set it again with htpasswd -B"),
        Err(_) if hash.starts_with("$$2") => Err("has doubled dollar signs; write each one once"),
        Err(_) if hash.starts_with("$2") => Err("has a damaged hash; set it again with htpasswd -B"),
        Err(_) => Err("is not hashed with bcrypt; set it again with htpasswd -B"),
    }
}
