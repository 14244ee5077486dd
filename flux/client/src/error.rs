//! The SDK's error type. All operations are remote calls with the same failure modes, so they share one type.

use std::fmt;

/// An error from the SDK or the registry.
///
/// [`Error::is_retryable`] reports whether a retry may succeed, and [`Error::had_no_effect`] whether the failed call
/// certainly changed nothing. The message is for people and may change, so match on [`Error::code`].
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    code: Code,
    message: String,
    retryable: bool,
    had_no_effect: bool,
    cause: Box<str>,
}

/// Prints the message, because a `main` that returns the error uses this form. `{:#?}` also prints the other fields.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !f.alternate() {
            return f.write_str(&self.message);
        }
        f.debug_struct("Error")
            .field("code", &self.code)
            .field("message", &self.message)
            .field("retryable", &self.retryable)
            .field("had_no_effect", &self.had_no_effect)
            .finish()
    }
}

/// The category of an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Code {
    /// The request or configuration is invalid. The message names the invalid part.
    InvalidArgument,
    /// The registry requires a token, and the client's is missing, unknown, expired or revoked. HTTP status 401.
    Unauthenticated,
    /// The client lacks a grant, which the message names. HTTP status 403.
    PermissionDenied,
    /// The client and the node could not agree on TLS, because one rejected the other's certificate or only one of
    /// them uses TLS.
    Certificate,
    /// The instance is not registered.
    NotFound,
    /// `expected_revision` did not match, or the cluster's current state does not allow the request.
    Precondition,
    /// The registry has refused a deploy or a restart, because balancers are lost.
    LostBalancers,
    /// `reg_rev` did not match, because a newer registration holds the id.
    Superseded,
    /// The lease has expired, or a lock is lost. Register or acquire again.
    LeaseLost,
    /// The write's sequence number has left the registry's deduplication window, so its outcome is unknown. The write
    /// may be sent again as a new request.
    StaleSequence,
    /// The requested revision has been compacted. The message gives the oldest available revision.
    Compacted,
    /// A limit was reached: the registry is overloaded, its disk is full, or a queue is full.
    ResourceExhausted,
    /// No node could serve the request: none is reachable or ready, or the cluster has no leader.
    Unavailable,
    /// No response arrived within the timeout.
    Timeout,
    /// The registry does not support this call.
    Unimplemented,
    /// The registry failed internally, or it or a proxy returned an invalid response.
    Internal,
}

impl Error {
    /// Returns whether the same call may succeed later. Check [`Error::had_no_effect`] before repeating a write that is
    /// not idempotent.
    pub fn is_retryable(&self) -> bool {
        self.retryable
    }

    /// Returns `true` if the call certainly changed nothing, and `false` if its outcome is unknown.
    pub fn had_no_effect(&self) -> bool {
        self.had_no_effect
    }

    /// Returns the error's category.
    pub fn code(&self) -> Code {
        self.code
    }

    /// Returns whether the registry rejected the token, or its lack of a grant.
    #[doc(hidden)]
    pub fn is_denial(&self) -> bool {
        matches!(self.code, Code::Unauthenticated | Code::PermissionDenied)
    }

    /// Returns whether this is an *access error*, which only other credentials or certificates can fix. Its code is
    /// [`Code::Unauthenticated`], [`Code::PermissionDenied`] or [`Code::Certificate`], and it is not retryable.
    pub fn is_access_error(&self) -> bool {
        self.is_denial() || self.code == Code::Certificate
    }

    /// Creates an error from the registry's error code `name`. `fallback` applies if this version does not recognise it.
    pub(crate) fn from_registry(name: &str, fallback: Code, message: impl Into<String>) -> Error {
        Error::new(Code::named(name).unwrap_or(fallback), message)
    }

    /// Converts the error of one call in a pipeline or a batch.
    pub(crate) fn from_call(error: proto::registry::v1::CallError) -> Error {
        Error::from_registry(&error.code, Code::Internal, error.message)
            .retryable(Some(error.retryable))
            .no_effect(Some(error.had_no_effect))
    }

    /// Creates an error for a failed TLS handshake.
    pub(crate) fn certificate(message: impl Into<String>) -> Error {
        Error::new(Code::Certificate, message)
    }

    /// Returns what tells this refusal from others with the same code, or an empty text.
    #[doc(hidden)]
    pub fn refusal_cause(&self) -> &str {
        &self.cause
    }

    pub(crate) fn with_cause(self, cause: &str) -> Error {
        Error { cause: cause.into(), ..self }
    }

    /// Appends `note` to the message, in parentheses.
    pub(crate) fn annotate(self, note: &str) -> Error {
        Error { message: format!("{} ({note})", self.message), ..self }
    }

    /// Creates an error with the default retry and effect flags of `code`.
    #[doc(hidden)]
    pub fn new(code: Code, message: impl Into<String>) -> Error {
        let (retryable, had_no_effect) = code.retryable_and_had_no_effect();
        Error { code, message: message.into(), retryable, had_no_effect, cause: Box::default() }
    }

    /// Creates an error for an invalid request that was not sent.
    pub(crate) fn invalid(message: impl Into<String>) -> Error {
        Error::new(Code::InvalidArgument, message)
    }

    /// Overrides the retry flag, unless the argument is `None`.
    pub(crate) fn retryable(mut self, retryable: Option<bool>) -> Error {
        self.retryable = retryable.unwrap_or(self.retryable);
        self
    }

    /// Overrides the effect flag, unless the argument is `None`.
    pub(crate) fn no_effect(mut self, had_no_effect: Option<bool>) -> Error {
        self.had_no_effect = had_no_effect.unwrap_or(self.had_no_effect);
        self
    }
}

impl Code {
    /// Parses an error code from the protocol. Several of the registry's codes map to the same `Code`.
    pub(crate) fn named(name: &str) -> Option<Code> {
        Some(match name {
            "INVALID_ARGUMENT" | "INVALID" => Code::InvalidArgument,
            "UNAUTHENTICATED" => Code::Unauthenticated,
            "PERMISSION_DENIED" => Code::PermissionDenied,
            "LOST_BALANCERS" => Code::LostBalancers,
            "NOT_FOUND" => Code::NotFound,
            "COMPACTED" => Code::Compacted,
            "REFUSED" | "PRECONDITION" => Code::Precondition,
            "SUPERSEDED" => Code::Superseded,
            "LEASE_LOST" => Code::LeaseLost,
            "RESOURCE_EXHAUSTED" | "OVERLOADED" | "DISK_FULL" => Code::ResourceExhausted,
            "UNAVAILABLE" | "NOT_READY" | "NO_LEADER" => Code::Unavailable,
            "DEADLINE_EXCEEDED" | "UNKNOWN_OUTCOME" => Code::Timeout,
            "UNIMPLEMENTED" | "UNSUPPORTED" | "NO_SUCH_PATH" => Code::Unimplemented,
            "STALE_SEQUENCE" => Code::StaleSequence,
            "INTERNAL" => Code::Internal,
            _ => return None,
        })
    }

    /// Returns the default flags, which apply unless the response overrides them.
    fn retryable_and_had_no_effect(self) -> (bool, bool) {
        match self {
            Code::InvalidArgument
            | Code::Unauthenticated
            | Code::PermissionDenied
            | Code::Certificate
            | Code::LostBalancers
            | Code::NotFound
            | Code::Precondition
            | Code::Superseded
            | Code::LeaseLost
            | Code::Compacted
            | Code::Unimplemented => (false, true),
            Code::ResourceExhausted | Code::Unavailable => (true, true),
            Code::StaleSequence => (false, false),
            Code::Timeout | Code::Internal => (true, false),
        }
    }

    /// Returns a stable name, such as `NOT_FOUND`.
    pub fn as_str(self) -> &'static str {
        match self {
            Code::InvalidArgument => "INVALID_ARGUMENT",
            Code::Unauthenticated => "UNAUTHENTICATED",
            Code::PermissionDenied => "PERMISSION_DENIED",
            Code::Certificate => "CERTIFICATE",
            Code::LostBalancers => "LOST_BALANCERS",
            Code::NotFound => "NOT_FOUND",
            Code::Precondition => "PRECONDITION",
            Code::Superseded => "SUPERSEDED",
            Code::LeaseLost => "LEASE_LOST",
            Code::Compacted => "COMPACTED",
            Code::StaleSequence => "STALE_SEQUENCE",
            Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
            Code::Unavailable => "UNAVAILABLE",
            Code::Timeout => "DEADLINE_EXCEEDED",
            Code::Unimplemented => "UNIMPLEMENTED",
            Code::Internal => "INTERNAL",
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
