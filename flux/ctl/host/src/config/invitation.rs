//! The invitation: one word with the hash of the cluster's CA, a random key, the nodes' addresses, the program of
//! any DNS hook after a line feed, and a checksum.
//!
//! Two secrets are derived from the key. The registry sees one. The other encrypts the balancers' settings.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flux_session::CliError;
use flux_session::host::secret::{self, sha256};
use proto::registry::v1 as wire;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};

use super::shared::Shared;

/// The start of every invitation. The digit is the version of the format.
const PREFIX: &str = "flux_join1_";
const CHECKSUM_BYTES: usize = 4;
/// The longest invitation. It has room for the longest path of a DNS hook, and 40 nodes.
const DIGITS_MAX: usize = 8 << 10;
/// The most occurrences of the prefix that are tried in one text.
const CANDIDATES_MAX: usize = 16;
/// The number of digits of the secret's hash that form the id.
const ID_DIGITS: usize = 12;
/// The most that the registry stores of encrypted settings.
const SEALED_BYTES_MAX: usize = 24 << 10;

/// It does not implement `Debug`, because it holds the key.
#[derive(Clone, Default)]
pub(crate) struct Invitation {
    pub(crate) ca_sha256: [u8; 32],
    key: [u8; 32],
    /// The nodes' REST URLs, which use TLS.
    pub(crate) endpoints: Vec<String>,
    /// The program of `acme.dnsHook`. It is here because a host gets the settings only by using the invitation.
    pub(crate) dns_hook: Option<String>,
}

impl Invitation {
    /// Returns an invitation with a new key, and no CA or endpoints yet.
    pub(crate) fn generate() -> Result<Invitation, CliError> {
        Ok(Invitation { key: secret::random()?, ..Invitation::default() })
    }

    /// Ignores the text around the invitation, and the line breaks and marks that mail and chat programs put into it.
    pub(crate) fn parse(text: &str) -> Result<Invitation, CliError> {
        // The text is never quoted, because it may be a secret.
        let invalid = |what: &str| CliError::Usage {
            what: what.to_owned(),
            hint: format!(
                "copy the whole word that starts with {PREFIX}, or create another with `registryctl invite`"
            ),
        };
        let is_digit = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        let text: String = text.chars().filter(is_digit).collect();
        if !text.contains(PREFIX) {
            return Err(invalid("this is not an invitation, or its start is mistyped"));
        }
        let mut found = text.split(PREFIX).skip(1).take(CANDIDATES_MAX).filter_map(Invitation::at_start);
        let first = found.next().ok_or_else(|| invalid("the invitation is mistyped or incomplete"))?;
        if found.any(|other| other.key != first.key) {
            return Err(invalid("the text has several invitations"));
        }
        Ok(first)
    }

    /// Decodes the invitation at the start of `digits`, whose end only the checksum shows.
    fn at_start(digits: &str) -> Option<Invitation> {
        (0..=digits.len().min(DIGITS_MAX)).find_map(|end| Invitation::decode(&digits[..end]))
    }

    fn decode(encoded: &str) -> Option<Invitation> {
        let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        let (body, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (ca_sha256, rest) = body.split_first_chunk()?;
        let (key, rest) = rest.split_first_chunk()?;
        let mut parts = str::from_utf8(rest).ok()?.splitn(2, '\n');
        let endpoints = parts.next()?.split(',').map(|address| format!("https://{address}")).collect();
        let dns_hook = parts.next().map(str::to_owned);
        sha256(body).starts_with(checksum).then_some(Invitation {
            ca_sha256: *ca_sha256,
            key: *key,
            endpoints,
            dns_hook,
        })
    }

    pub(crate) fn text(&self) -> String {
        let addresses: Vec<&str> =
            self.endpoints.iter().map(|url| url.trim_start_matches("https://")).collect();
        let mut bytes = [&self.ca_sha256[..], &self.key, addresses.join(",").as_bytes()].concat();
        if let Some(program) = &self.dns_hook {
            bytes.push(b'\n');
            bytes.extend_from_slice(program.as_bytes());
        }
        let checksum = sha256(&bytes);
        bytes.extend(&checksum[..CHECKSUM_BYTES]);
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Returns the secret that the registry sees.
    pub(crate) fn secret(&self) -> String {
        hex::encode(self.derive("registry"))
    }

    pub(crate) fn id(&self) -> String {
        format!("{:.ID_DIGITS$}", secret::hash(&self.secret()))
    }

    /// Returns whether the encrypted settings are within the registry's limit.
    pub(crate) fn can_carry(shared: &Shared) -> bool {
        serde_json::to_vec(shared)
            .is_ok_and(|json| json.len() + CHACHA20_POLY1305.tag_len() <= SEALED_BYTES_MAX)
    }

    /// Leaves out parts of `shared` until an invitation can carry it. Returns whether the policies remain.
    pub(crate) fn make_room(shared: &mut Shared) -> bool {
        if !Invitation::can_carry(shared) {
            shared.exposure = None;
        }
        let fits = Invitation::can_carry(shared);
        if !fits {
            // A balancer refuses the requests of a route whose policy it lacks.
            shared.policies.clear();
        }
        fits
    }

    /// Returns the request that stores the invitation, without its roles and limits. Call it only once: the nonce is fixed.
    pub(crate) fn request(&self, shared: Option<&Shared>) -> Result<wire::CreateInvitationRequest, CliError> {
        let mut request = wire::CreateInvitationRequest {
            secret_sha256: secret::hash(&self.secret()),
            ..Default::default()
        };
        let Some(shared) = shared else { return Ok(request) };
        request.automatic_certificates = shared.acme.is_some();
        request.sealed = serde_json::to_vec(shared).expect("the settings are valid JSON");
        let sealed = self.cipher().seal_in_place_append_tag(nonce(), Aad::empty(), &mut request.sealed);
        if sealed.is_err() || request.sealed.len() > SEALED_BYTES_MAX {
            return Err(CliError::Usage {
                what: "the settings acme and trustedProxies exceed 24 KiB, so no invitation can carry them"
                    .to_owned(),
                hint: "use an ACME CA file with only that authority's certificate, or list fewer proxies"
                    .to_owned(),
            });
        }
        Ok(request)
    }

    /// Decrypts the settings that [`Invitation::request`] has encrypted.
    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Shared> {
        let mut bytes = sealed.to_vec();
        serde_json::from_slice(self.cipher().open_in_place(nonce(), Aad::empty(), &mut bytes).ok()?).ok()
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(
            UnboundKey::new(&CHACHA20_POLY1305, &self.derive("settings")).expect("the key has 32 bytes"),
        )
    }

    fn derive(&self, purpose: &str) -> [u8; 32] {
        sha256([purpose.as_bytes(), &self.key].concat())
    }
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}
