//! The replicated table of tokens. It holds the SHA-256 hash of each secret, never the secret.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use compact_str::CompactString;
use sha2::{Digest, Sha256};

use super::{
    codec::TokenV3,
    grants::{Grant, Grants},
    hash::{chain, item_hash, tag},
    types::{Invalid, Refusal},
};

/// The identity of a caller with the root token.
pub const ROOT: &str = "root";
/// The identity of a caller without a token.
pub const ANONYMOUS: &str = "anonymous";

/// Maximum length of a token's name, in bytes. Every change that the token makes stores it.
pub const TOKEN_NAME_BYTES_MAX: usize = 64;
/// Maximum size of all tokens, counted as the length of each name and grant plus 160 bytes per token. That is room for
/// about 10,000 tokens, and a list of them fits in one message.
pub const TOKENS_BYTES_MAX: usize = 2 << 20;
/// Maximum number of revoked tokens stored individually. Beyond it, the one that was created first is evicted, and no
/// token created at or before that time can be restored.
pub const REVOKED_MAX: usize = 16_384;

/// The SHA-256 hash of a secret. A secret has 256 random bits, so it needs neither a salt nor a slow hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// Hashes a secret as the client sends it.
    pub fn of(secret: impl AsRef<[u8]>) -> TokenHash {
        TokenHash(Sha256::digest(secret.as_ref()).into())
    }

    /// Returns 64 hexadecimal digits.
    pub fn to_hex(&self) -> String {
        hex::encode(self.0)
    }

    /// Parses the output of [`TokenHash::to_hex`].
    pub fn from_hex(text: &str) -> Result<TokenHash, Invalid> {
        hex::FromHex::from_hex(text)
            .map(TokenHash)
            .map_err(|_| Invalid::new("sha256", "must be 64 hexadecimal digits"))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("TokenHash(..)")
    }
}

/// A token without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The unique name, which is the identity of the token's callers. See [`check_token_name`].
    pub name: CompactString,
    /// The hash of the secret.
    pub hash: TokenHash,
    /// What the token allows.
    pub grants: Grants,
    /// Unix time in milliseconds, from the clock of the node that created the token.
    pub created_at_ms: u64,
    /// Unix time in milliseconds from which nodes reject the token.
    pub expires_at_ms: Option<u64>,
    /// The identity that created the token.
    pub created_by: CompactString,
}

impl Token {
    /// Returns whether the token has expired at Unix time `now_ms`.
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|expires_at_ms| now_ms >= expires_at_ms)
    }

    fn bytes(&self) -> usize {
        // Nodes of all versions must count alike, so the `*` of a prefix of keys does not count.
        let length = |grant: &Grant| grant.to_string().len() - usize::from(grant.scope.ends_inside_name());
        self.name.len() + self.grants.iter().map(length).sum::<usize>() + 160
    }
}

/// Checks the name of a new token.
pub fn check_token_name(name: &str) -> Result<(), Invalid> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let why = if name.is_empty() {
        "is empty".to_owned()
    } else if name.len() > TOKEN_NAME_BYTES_MAX {
        format!("has {} bytes; at most {TOKEN_NAME_BYTES_MAX} are allowed", name.len())
    } else if !name.bytes().all(is_allowed) || !name.starts_with(|first: char| first.is_ascii_alphanumeric())
    {
        // The name is not quoted, because it may be a secret that was given by mistake.
        "is not valid; use letters, digits, '.', '_' and '-', and start with a letter or digit".to_owned()
    } else if [ROOT, ANONYMOUS, "registry"].iter().any(|reserved| name.eq_ignore_ascii_case(reserved)) {
        format!("is {name:?}, which is reserved: choose another name")
    } else {
        return Ok(());
    };
    Err(Invalid::new("name", why))
}

/// The tokens, and the hashes of those that were revoked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenTable {
    by_name: BTreeMap<CompactString, Arc<Token>>,
    by_hash: BTreeMap<TokenHash, Arc<Token>>,
    revoked: BTreeSet<TokenHash>,
    /// `revoked` in eviction order, by creation time.
    revoked_by_age: BTreeSet<(u64, TokenHash)>,
    /// The creation time of the newest token evicted from `revoked`.
    revoked_floor: Option<u64>,
    version: u64,
    bytes: usize,
    /// Wrapping sum of the hashes of the tokens and the revoked tokens, maintained incrementally.
    hash: u64,
}

impl TokenTable {
    /// Returns the number of changes so far. A change of the table does not create a catalog revision.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the token with this name.
    pub fn get(&self, name: &str) -> Option<&Arc<Token>> {
        self.by_name.get(name)
    }

    /// Returns the token whose secret has this hash. It may have expired.
    pub fn find(&self, hash: &TokenHash) -> Option<&Arc<Token>> {
        self.by_hash.get(hash)
    }

    /// Returns whether the token is among the last [`REVOKED_MAX`] that were revoked.
    pub fn is_revoked(&self, hash: &TokenHash) -> bool {
        self.revoked.contains(hash)
    }

    /// Iterates over the tokens in name order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Token>> {
        self.by_name.values()
    }

    /// Returns the number of tokens, including expired ones.
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    /// Returns whether there are no tokens.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// Adds a token. Adding the same token again succeeds and changes nothing.
    pub(crate) fn create(&mut self, token: &Arc<Token>, restored: bool) -> Result<(), Refusal> {
        if self.get(&token.name) == Some(token) {
            return Ok(());
        }
        let may_be_revoked = restored && self.revoked_floor.is_some_and(|floor| token.created_at_ms <= floor);
        if may_be_revoked || self.is_revoked(&token.hash) {
            return Err(Refusal::Revoked);
        }
        if self.get(&token.name).is_some() || self.find(&token.hash).is_some() {
            return Err(Refusal::TokenExists);
        }
        if self.bytes + token.bytes() > TOKENS_BYTES_MAX {
            return Err(Refusal::Full);
        }
        self.version += 1;
        self.insert(token.clone());
        Ok(())
    }

    /// Revokes a token and returns whether it existed.
    pub(crate) fn revoke(&mut self, name: &str) -> bool {
        let Some(token) = self.by_name.remove(name) else { return false };
        self.by_hash.remove(&token.hash);
        self.bytes -= token.bytes();
        self.hash = self.hash.wrapping_sub(token_hash(&token));
        self.version += 1;
        self.insert_revoked(token.created_at_ms, token.hash);
        if self.revoked.len() > REVOKED_MAX
            && let Some((created_at_ms, hash)) = self.revoked_by_age.pop_first()
        {
            self.revoked.remove(&hash);
            self.hash = self.hash.wrapping_sub(revoked_hash(created_at_ms, hash));
            self.revoked_floor = self.revoked_floor.max(Some(created_at_ms));
        }
        true
    }

    /// Stores a token without changing the version.
    pub(crate) fn insert(&mut self, token: Arc<Token>) {
        self.bytes += token.bytes();
        self.hash = self.hash.wrapping_add(token_hash(&token));
        self.by_hash.insert(token.hash, token.clone());
        self.by_name.insert(token.name.clone(), token);
    }

    /// Stores a revoked token without changing the version.
    pub(crate) fn insert_revoked(&mut self, created_at_ms: u64, hash: TokenHash) {
        self.hash = self.hash.wrapping_add(revoked_hash(created_at_ms, hash));
        self.revoked.insert(hash);
        self.revoked_by_age.insert((created_at_ms, hash));
    }

    /// Returns the floor, and the creation time and hash of each revoked token.
    pub(crate) fn revoked(&self) -> (Option<u64>, impl Iterator<Item = &(u64, TokenHash)>) {
        (self.revoked_floor, self.revoked_by_age.iter())
    }

    /// Restores the version and the floor from a snapshot.
    pub(crate) fn set_state(&mut self, version: u64, revoked_floor: Option<u64>) {
        (self.version, self.revoked_floor) = (version, revoked_floor);
    }

    /// Returns this part of the catalog hash, which is 0 until the first token is created.
    pub(crate) fn hash(&self) -> u64 {
        match self.version {
            0 => self.hash,
            version => self.hash.wrapping_add(item_hash(tag::TOKENS_STATE, &(version, self.revoked_floor))),
        }
    }
}

fn token_hash(token: &Token) -> u64 {
    item_hash(tag::TOKEN, &TokenV3::from(token))
}

fn revoked_hash(created_at_ms: u64, hash: TokenHash) -> u64 {
    chain(&[created_at_ms, item_hash(tag::REVOKED_TOKEN, &hash.0)])
}
