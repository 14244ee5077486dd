//! Session tickets, with which clients resume TLS sessions. The balancer keeps no state for a session.
//!
//! The key changes with each period. It is random, or derived from the sealing keys so that all balancers agree on it.
//! A ticket is the period's number, a random salt, and the session under AES-256-GCM with a key for that salt alone.

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac::{self, HMAC_SHA256};
use tokio_rustls::rustls::server::ProducesTickets;

#[cfg(test)]
mod tests;

/// How long a key encrypts tickets. It then decrypts them for as long again.
const PERIOD: Duration = Duration::from_hours(6);

const HEADER_BYTES: usize = 8 + 16;

type Secret = [u8; 32];

/// The ticket keys of a process.
#[derive(Default)]
pub struct Tickets(Mutex<Secrets>);

#[derive(Default)]
struct Secrets {
    /// The secrets that all balancers have. The first encrypts.
    shared: Vec<Secret>,
    /// The random secrets of this period and the last, with the periods' numbers.
    own: Vec<(u64, Secret)>,
}

impl Tickets {
    /// Derives the keys from `secrets` from now on.
    pub fn share(&self, secrets: Vec<Secret>) {
        self.secrets().shared = secrets;
    }

    /// Returns the random secrets, for the process that replaces this one.
    pub fn export(&self) -> Vec<u8> {
        self.secrets()
            .own
            .iter()
            .flat_map(|(period, secret)| [&period.to_be_bytes()[..], secret].concat())
            .collect()
    }

    /// Adopts the result of [`Tickets::export`].
    pub fn import(&self, bytes: &[u8]) {
        let entry = |entry: &[u8]| {
            let (period, secret) = entry.split_first_chunk()?;
            Some((u64::from_be_bytes(*period), secret.try_into().ok()?))
        };
        self.secrets().own = bytes.chunks(8 + size_of::<Secret>()).filter_map(entry).collect();
    }

    fn secrets(&self) -> MutexGuard<'_, Secrets> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn encrypt_in(&self, period: u64, session: &[u8]) -> Option<Vec<u8>> {
        let secret = self.secrets().for_encrypting(period)?;
        let mut header = [0; HEADER_BYTES];
        header[..8].copy_from_slice(&period.to_be_bytes());
        getrandom::fill(&mut header[8..]).ok()?;
        let (mut body, (key, nonce)) = (session.to_vec(), cipher(&secret, &header));
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut body).ok()?;
        Some([&header[..], &body].concat())
    }

    fn decrypt_in(&self, period: u64, ticket: &[u8]) -> Option<Vec<u8>> {
        let (header, body) = ticket.split_at_checked(HEADER_BYTES)?;
        // The next period is accepted too, because another balancer's clock may be ahead.
        let issued =
            Some(u64::from_be_bytes(*header.first_chunk()?)).filter(|issued| issued.abs_diff(period) <= 1)?;
        let secrets = self.secrets().for_decrypting(issued);
        secrets.iter().find_map(|secret| {
            let (mut body, (key, nonce)) = (body.to_vec(), cipher(secret, header));
            key.open_in_place(nonce, Aad::empty(), &mut body).ok().map(|session| session.to_vec())
        })
    }
}

impl Secrets {
    fn for_encrypting(&mut self, period: u64) -> Option<Secret> {
        self.own.retain(|(own, _)| own.abs_diff(period) <= 1);
        let own = self.own.iter().find(|(own, _)| *own == period).map(|(_, secret)| secret);
        if let Some(secret) = self.shared.first().or(own) {
            return Some(*secret);
        }
        let mut secret = Secret::default();
        getrandom::fill(&mut secret).ok()?;
        self.own.push((period, secret));
        Some(secret)
    }

    fn for_decrypting(&self, period: u64) -> Vec<Secret> {
        let own = self.own.iter().filter(|(own, _)| *own == period).map(|(_, secret)| secret);
        self.shared.iter().chain(own).copied().collect()
    }
}

/// Returns the key and nonce of the ticket that starts with `header`. No other ticket has that key.
fn cipher(secret: &Secret, header: &[u8]) -> (LessSafeKey, Nonce) {
    let key = hmac::sign(&hmac::Key::new(HMAC_SHA256, secret), header);
    let key = UnboundKey::new(&AES_256_GCM, key.as_ref()).expect("SHA-256 gives 32 bytes");
    (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12]))
}

fn current_period() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / PERIOD.as_secs()
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        PERIOD.as_secs() as u32
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        self.encrypt_in(current_period(), session)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.decrypt_in(current_period(), ticket)
    }
}

impl fmt::Debug for Tickets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}
