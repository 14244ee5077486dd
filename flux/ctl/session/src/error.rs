//! Command errors, with their messages, hints and exit codes.

use flux_client::{Code, Error};

/// The failure of a command. `what` describes the failure and `hint` suggests a remedy.
#[allow(missing_docs, reason = "the fields mean the same in every variant")]
pub enum CliError {
    /// A registry call failed. An empty `hint` selects the default hint for the error code.
    Call { what: String, error: Error, hint: String },
    /// The arguments are invalid.
    Usage { what: String, hint: String },
    /// The requested object does not exist.
    NotFound { what: String, hint: String },
    /// No instance has the id.
    NoInstance { id: String, what: String },
    /// No instance has the service.
    NoService { service: String, what: String },
    /// The operation is unsafe in the current state.
    Refused { what: String, hint: String },
    /// The command has found that the caller lacks a grant, before the registry has refused a call.
    Denied { what: String },
    /// The operation timed out.
    TimedOut { what: String, hint: String },
    /// Nodes are reachable, but none is the leader.
    NoLeader,
    /// A signal interrupted the command.
    Interrupted,
    /// The standard output of `watch` was closed, as by `| head`. This counts as success.
    OutputClosed,
    /// `run` cannot execute its program.
    NotStarted { what: String, is_missing: bool },
    /// `run` ends with this code, and has already logged why.
    Exit(u8),
    /// Any other failure, such as a local I/O error.
    Other(String),
}

impl CliError {
    /// Creates a call error with the default hint for its code.
    pub fn call(what: impl Into<String>, error: Error) -> CliError {
        CliError::Call { what: what.into(), error, hint: String::new() }
    }

    /// Returns the exit code, the message and the hint.
    pub fn explain(self, endpoints: &[String]) -> (u8, String, String) {
        match self {
            CliError::Call { what, error, hint } => {
                let (code, usual) = explain(error.code(), endpoints);
                let doubt = if error.had_no_effect() {
                    ""
                } else {
                    " (the change may have been applied; check before retrying)"
                };
                let message = format!("{what}: {error}{doubt}");
                // The command's own hint assumes another cause than an access error.
                (code, message, if hint.is_empty() || error.is_access_error() { usual } else { hint })
            }
            CliError::Usage { what, hint } => (2, what, hint),
            CliError::NotFound { what, hint } => (3, what, hint),
            CliError::NoInstance { what, .. } => (3, what, explain(Code::NotFound, endpoints).1),
            CliError::NoService { what, .. } => {
                (3, what, "list the registered services with `registryctl services`".to_owned())
            }
            CliError::TimedOut { what, hint } => (4, what, hint),
            CliError::Denied { what } => (5, what, explain(Code::PermissionDenied, endpoints).1),
            CliError::Refused { what, hint } => (6, what, hint),
            CliError::NoLeader => {
                let hint = "retry in two seconds, in case an election is in progress. If the error persists, a majority of the nodes is down; start them";
                (4, "the cluster has no leader and cannot accept writes".to_owned(), hint.to_owned())
            }
            CliError::Interrupted => {
                let hint = "a change in progress may have been applied; the command can be run again";
                (130, "interrupted".to_owned(), hint.to_owned())
            }
            CliError::OutputClosed => (0, String::new(), String::new()),
            // The codes of a shell.
            CliError::NotStarted { what, is_missing } => {
                (if is_missing { 127 } else { 126 }, what, String::new())
            }
            CliError::Exit(code) => (code, String::new(), String::new()),
            CliError::Other(what) => (1, what, String::new()),
        }
    }
}

fn explain(code: Code, endpoints: &[String]) -> (u8, String) {
    let unavailable = || {
        format!(
            "check that the registry is running at {} and that a majority of its nodes is up, or set --endpoints or REGISTRY_ENDPOINTS; each node reports its health at /readyz?verbose",
            endpoints.join(", ")
        )
    };
    match code {
        Code::InvalidArgument => (2, "try `registryctl --help`".to_owned()),
        Code::Unauthenticated => (
            5,
            "give a valid token with --token-file or --token, or set REGISTRY_TOKEN_FILE or REGISTRY_TOKEN".to_owned(),
        ),
        Code::PermissionDenied => (
            5,
            "`registryctl whoami` shows your grants; an administrator creates tokens with `registryctl token create`".to_owned(),
        ),
        Code::Certificate => (
            5,
            "--ca-file or REGISTRY_CA_FILE names the registry's CA, and --cert-file and --key-file a client certificate".to_owned(),
        ),
        Code::LostBalancers => (4, "see `registryctl balancers`".to_owned()),
        Code::NotFound => (3, "list the registered instances with `registryctl instances`".to_owned()),
        Code::Unavailable | Code::Timeout => (4, unavailable()),
        Code::Precondition | Code::Superseded | Code::LeaseLost => {
            (6, "the instance has changed; check its current state with `registryctl instances`".to_owned())
        }
        Code::Compacted => (
            3,
            "each node keeps a limited history in memory; another node may have older revisions".to_owned(),
        ),
        Code::Unimplemented => {
            (1, "the registry does not support this command; upgrade its nodes".to_owned())
        }
        Code::ResourceExhausted => {
            (1, "the registry has reached a limit; retry later, or free the resource named above".to_owned())
        }
        _ => (1, "see the node logs for details".to_owned()),
    }
}
