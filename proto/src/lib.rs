//! Protobuf messages and gRPC services of the registry, and the backup file format.
//!
//! The code in `src/gen` is generated from the `.proto` files in `proto/` and committed, so building needs neither
//! `protoc` nor a build script. The test `generated_code_is_current` checks it. To regenerate it, run `UPDATE=1 cargo
//! test -p proto`.

pub mod backup;
// The node and the SDK share these two. They are not part of the stable API.
#[doc(hidden)]
pub mod calls;
#[doc(hidden)]
pub mod codec;
pub mod metadata;

use std::{collections::BTreeMap, fmt};

/// The encoded `FileDescriptorSet` of all `.proto` files, with their comments.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!("gen/descriptors.bin");

/// The client API of the registry, with its proto3 JSON mapping.
pub mod registry {
    /// Version 1.
    #[allow(missing_docs, clippy::all, unused_qualifications)]
    pub mod v1 {
        include!("gen/registry.v1.rs");
        include!("gen/registry.v1.serde.rs");
    }
}

/// The protocol between the nodes of a cluster.
pub mod raft {
    /// Version 1.
    #[allow(missing_docs, clippy::all, unused_qualifications)]
    pub mod v1 {
        include!("gen/raft.v1.rs");
    }
}

/// The legacy API, wire-compatible with the original registry.
#[allow(missing_docs, clippy::all, unused_qualifications)]
pub mod legacy {
    include!("gen/serviceregistry.rs");
}

impl From<BTreeMap<String, u32>> for registry::v1::TrafficShares {
    fn from(shares: BTreeMap<String, u32>) -> Self {
        Self { shares }
    }
}

/// Omits the secret.
impl fmt::Debug for registry::v1::CreateTokenResponse {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = out.debug_struct("CreateTokenResponse");
        fields.field("header", &self.header).field("info", &self.info).finish_non_exhaustive()
    }
}
