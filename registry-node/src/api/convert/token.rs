//! Conversions between tokens and their wire messages.

use proto::registry::v1 as pb;
use registry_catalog::{Grants, Invalid, Token, TokenHash, check_label, check_token_name};

/// Converts a token for a backup.
pub fn stored(token: &Token) -> pb::StoredToken {
    pb::StoredToken { info: Some(info(token)), sha256: token.hash.to_hex() }
}

/// Converts a token for clients, without its hash.
pub fn info(token: &Token) -> pb::TokenInfo {
    pb::TokenInfo {
        name: token.name.to_string(),
        grants: token.grants.to_strings(),
        created_at_ms: token.created_at_ms,
        expires_at_ms: token.expires_at_ms.unwrap_or(0),
        created_by: token.created_by.to_string(),
    }
}

/// Converts and validates a token from a backup.
pub fn restored(token: pb::StoredToken) -> Result<Token, Invalid> {
    let info = token.info.ok_or_else(|| Invalid::new("info", "is missing"))?;
    let pb::TokenInfo { name, grants, created_at_ms, expires_at_ms, created_by } = info;
    check_token_name(&name)?;
    check_label("created_by", &created_by)?;
    Ok(Token {
        name: name.into(),
        hash: TokenHash::from_hex(&token.sha256)?,
        grants: Grants::parse(grants)?,
        created_at_ms,
        expires_at_ms: (expires_at_ms > 0).then_some(expires_at_ms),
        created_by: created_by.into(),
    })
}
