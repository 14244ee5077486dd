//! The users of an `htpasswd` file, and the results of the passwords that have been checked against it.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flux_input::file::{self, Streams};
use flux_input::watch::{Source, Watched};
use ring::hmac;
use tracing::{error, info, warn};

use super::htpasswd::{self, Htpasswd};

/// How often the file is checked for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How many wrong credentials are remembered, so that a client that keeps sending the same ones costs one check.
const WRONG_MAX: usize = 1024;

/// The maximum length of a name and password together, in base64.
const ENCODED_BYTES_MAX: usize = 2048;

/// A keyed hash. The key is random, and changes with the file.
pub type Digest = [u8; 32];

/// A name and password from a request.
#[derive(Clone)]
pub struct Credentials {
    /// The user's name.
    pub name: String,
    password: Vec<u8>,
}

impl Credentials {
    /// Parses the value of `Authorization`. Returns `None` unless it has valid credentials of the Basic scheme.
    pub fn parse(value: &[u8]) -> Option<Credentials> {
        let (scheme, encoded) = value.split_at_checked("basic ".len())?;
        if !scheme.eq_ignore_ascii_case(b"basic ") || encoded.len() > ENCODED_BYTES_MAX {
            return None;
        }
        let pair = STANDARD.decode(encoded.trim_ascii()).ok()?;
        let (name, password) = pair.split_at(memchr::memchr(b':', &pair)?);
        Some(Credentials { name: str::from_utf8(name).ok()?.to_owned(), password: password[1..].to_vec() })
    }
}

/// One version of a file.
pub struct Users {
    file: Htpasswd,
    key: hmac::Key,
    checked: Mutex<Checked>,
}

#[derive(Default)]
struct Checked {
    /// The last correct credentials of each user.
    right: HashMap<String, Digest>,
    wrong: HashSet<Digest>,
}

impl Users {
    pub(super) fn new(file: Htpasswd) -> Users {
        let mut key = [0; 32];
        getrandom::fill(&mut key).expect("the kernel provides random bytes");
        Users { file, key: hmac::Key::new(hmac::HMAC_SHA256, &key), checked: Mutex::default() }
    }

    /// Returns the number of users.
    pub fn count(&self) -> usize {
        self.file.hashes.len()
    }

    /// Returns the sorted names of the users.
    pub fn names(&self) -> Vec<String> {
        self.file.hashes.keys().cloned().collect()
    }

    pub(super) fn digest(&self, credentials: &Credentials) -> Digest {
        self.sign(&[credentials.name.as_bytes(), b":", &credentials.password])
    }

    /// Returns whether the credentials with `digest` are correct, if they have been checked.
    pub(super) fn recall(&self, name: &str, digest: &Digest) -> Option<bool> {
        let checked = self.checked();
        match checked.right.get(name) == Some(digest) {
            true => Some(true),
            false => checked.wrong.contains(digest).then_some(false),
        }
    }

    /// Checks `credentials` and remembers the result. Blocks for as long as bcrypt takes.
    pub(super) fn verify(&self, credentials: &Credentials) -> bool {
        let Credentials { name, password } = credentials;
        let is_match =
            self.hash_for(name).is_some_and(|hash| bcrypt::verify(password, hash).unwrap_or(false));
        let (is_right, digest) = (is_match && self.file.hashes.contains_key(name), self.digest(credentials));
        let mut checked = self.checked();
        if is_right {
            checked.right.insert(name.clone(), digest);
        } else {
            if checked.wrong.len() == WRONG_MAX {
                checked.wrong.clear();
            }
            checked.wrong.insert(digest);
        }
        is_right
    }

    /// Returns the hash that a password of `name` is checked against. An unknown name always gets that of the same real
    /// user, so that the time of the check does not reveal which names exist.
    pub(super) fn hash_for(&self, name: &str) -> Option<&String> {
        let [a, b, c, ..] = self.sign(&[name.as_bytes()]);
        let index = u32::from_be_bytes([0, a, b, c]) as usize % self.count().max(1);
        self.file.hashes.get(name).or(self.file.hashes.values().nth(index))
    }

    fn sign(&self, parts: &[&[u8]]) -> Digest {
        let mut context = hmac::Context::with_key(&self.key);
        parts.iter().for_each(|part| context.update(part));
        context.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    fn checked(&self) -> MutexGuard<'_, Checked> {
        self.checked.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An `htpasswd` file, which is read again when it changes.
pub struct UsersFile {
    path: PathBuf,
    watched: Watched<Reader>,
}

impl UsersFile {
    /// Reads the file. A line that cannot be used locks out only its own user.
    pub fn load(path: PathBuf) -> Result<UsersFile, String> {
        Ok(UsersFile { watched: Watched::load(Reader(path.clone()), POLL_INTERVAL)?, path })
    }

    /// Describes the lines that cannot be used, if there are any.
    pub fn warning(&self) -> Option<String> {
        let users = self.watched.get();
        let (first, others) = users.file.problems.split_first()?;
        let more = if others.is_empty() { String::new() } else { format!(", nor can {} more", others.len()) };
        Some(format!("{}: {first} (this user cannot log in{more})", self.path.display()))
    }

    /// Returns the users, or `None` while the file cannot be read. The previous ones may include a revoked user.
    pub fn current(&self) -> Option<Arc<Users>> {
        self.watched.failure().is_none().then(|| self.watched.get())
    }
}

impl fmt::Debug for UsersFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

struct Reader(PathBuf);

impl Source for Reader {
    type Value = Users;
    type Error = String;

    fn files(&self) -> Vec<PathBuf> {
        vec![self.0.clone()]
    }

    fn load(&self) -> Result<Users, String> {
        match file::read(&self.0, htpasswd::MEBIBYTES_MAX, Streams::Refuse)
            .and_then(|it| file::ascii_text(&it))
        {
            Ok(text) => Ok(Users::new(htpasswd::parse(&text))),
            Err(error) => Err(format!("cannot read {}: {error}", self.0.display())),
        }
    }

    fn report(&self, _: &Users, result: Result<&Users, &String>) {
        let file = self.0.display();
        match result {
            Ok(users) => {
                info!(%file, users = users.count(), "users reloaded");
                if let Some(first) = users.file.problems.first() {
                    let lines = users.file.problems.len();
                    warn!(%file, lines, first, "ignored invalid lines; their users cannot log in");
                }
            }
            Err(error) => error!(error, "requests that need these users get 503 until the file can be read"),
        }
    }
}
