//! Per-write options.

/// Options for [`Client::put`](crate::Client::put) and [`Pipeline::register`](crate::Pipeline::register).
///
/// The default is an unconditional write with the client's name and reason.
#[derive(Clone, Debug, Default)]
pub struct WriteOptions {
    /// Makes the write conditional. It succeeds only if the instance's `mod_rev` equals this value or, for `Some(0)`,
    /// only if the id is not registered. Otherwise it fails with [`Code::Precondition`](crate::Code::Precondition).
    #[doc(alias = "compare_and_swap")]
    pub expected_revision: Option<u64>,
    /// The actor to record in the history. If empty, the client's name is used.
    #[doc(alias = "actor")]
    pub by: String,
    /// The reason to record in the history, at most 256 bytes. If empty, the reason from
    /// [`Client::because`](crate::Client::because) is used.
    #[doc(alias = "reason")]
    pub why: String,
}
