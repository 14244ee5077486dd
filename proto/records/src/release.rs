//! What tells apart the releases that have one version label.

use serde::{Deserialize, Serialize};

use crate::supervision::TEXT_BYTES_MAX;

/// The metadata key under which an instance has the [generation](ReleaseId::generation) that it was tried in.
pub const GENERATION_KEY: &str = "flux-generation";

/// The metadata key of an instance that is registered before its checks have ended, so that it can call its own service.
pub const CHECKING_KEY: &str = "flux-checking";

/// Identifies a release, together with its version label.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseId {
    /// Increases with each *renewal*, which is a restart or a deploy of the running version. It is taken from the time, so
    /// that a registry that was rolled back does not issue it again.
    pub generation: u64,
    /// The image, if a host has pulled it from an image registry.
    pub image: Option<PinnedImage>,
}

/// An image's name and the digest that it stood for. That is the digest of the index, which is the same on every
/// platform, unless Podman has given that of its own platform. A host of another architecture then ignores the pin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedImage {
    /// The name with its tag. A host whose `--image` gives another name ignores the pin.
    pub name: String,
    /// `sha256:` and 64 hexadecimal digits.
    pub digest: String,
}

impl PinnedImage {
    /// Reads `NAME@DIGEST`. The digest ends up in a command line, so anything else gives `None`.
    pub fn parse(text: &str) -> Option<PinnedImage> {
        let (name, digest) = text.split_once('@')?;
        let digits = digest.strip_prefix("sha256:")?;
        let is_valid = (1..=TEXT_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_graphic())
            && digits.len() == 64
            && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then(|| PinnedImage { name: name.to_owned(), digest: digest.to_owned() })
    }

    /// Returns the form that [`PinnedImage::parse`] reads, which is empty for `None`.
    pub fn text(image: Option<&PinnedImage>) -> String {
        image.map(|it| format!("{}@{}", it.name, it.digest)).unwrap_or_default()
    }

    /// Returns whether `other` is another image under the same name.
    pub fn differs_from(&self, other: &PinnedImage) -> bool {
        self.name == other.name && self.digest != other.digest
    }
}

/// The metadata key that marks the instances of `registryctl run`.
pub const SUPERVISOR_KEY: &str = "flux-supervisor";

/// The value of [`SUPERVISOR_KEY`] for a copy on an automatic port. Releases up to 0.1.6 give it to every copy.
pub const ON_AUTOMATIC_PORT: &str = "run";

/// The value of [`SUPERVISOR_KEY`] for a copy whose port or URL the user has chosen.
pub const ON_FIXED_PORT: &str = "run-on-fixed-port";

/// The metadata key under which an instance has the id of the supervisor that follows deploys for it.
pub const SUPERVISOR_ID_KEY: &str = "flux-follower";
