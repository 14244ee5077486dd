//! Chooses a command's cluster and credentials from the flags, the variables, the contexts and the host's files.
//!
//! Each of the last three is a set of endpoints with their credentials. A flag may choose another cluster than such a set,
//! and that cluster then gets none of the set's credentials.

use std::path::PathBuf;

use flux_client::internal::{self, Sources};

use super::store::{Context, Store, is_same, name};
use crate::CliError;
use crate::flags::credentials::{CredentialFlags, IDENTITY_VARIABLES, have_same_ca};
use crate::flags::global::{CONTEXT, Place};
use crate::host::layout::Layout;
use crate::ssh::Destinations;

const ENDPOINTS: &str = "REGISTRY_ENDPOINTS";
const CA_FILE: &str = "REGISTRY_CA_FILE";

/// A cluster's endpoints, and the credentials for it.
#[derive(Default)]
pub struct Target {
    /// The URLs of the nodes. It is empty if nothing names a cluster.
    pub endpoints: Vec<String>,
    /// The token and the TLS files.
    pub credentials: Sources,
    /// The name of the context that has chosen the cluster.
    pub context: Option<String>,
    /// That context's way to the hosts.
    pub destinations: Destinations,
}

/// What the user has given.
pub struct Choice<'a> {
    /// From the flag, or else from the variable.
    pub endpoints: &'a [String],
    /// The flags for the token and the TLS files.
    pub credentials: &'a CredentialFlags,
    /// `--context` and `--root`.
    pub place: &'a Place,
    /// Those of [`Choice::FLAGS`] that are on the command line.
    pub flags: &'a [&'static str],
    /// Receives the settings that have no effect.
    pub warnings: &'a mut Vec<String>,
}

impl Choice<'_> {
    /// The flags that choose a cluster or credentials.
    pub const FLAGS: [&'static str; 8] = [
        "--endpoints",
        "--context",
        "--root",
        "--token",
        "--token-file",
        "--ca-file",
        "--cert-file",
        "--key-file",
    ];

    /// Returns the target of a command that calls a registry.
    pub fn for_call(&mut self) -> Result<Target, CliError> {
        let layout = Layout::new(self.place.root.as_deref())?;
        match self.context()? {
            Some(name) if self.has("--context") => {
                let (stored, flag) = (Target::of_context(&name)?, format!("--context {name}"));
                if self.has("--root") {
                    if Target::of_host(&layout)?.is_some_and(|host| !host.is_cluster_of(&stored)) {
                        return Err(conflict(&flag, "--root", "remove one"));
                    }
                    self.warnings.push(format!("the credentials come from {flag}, and not from --root"));
                }
                self.chosen_by(&flag, stored)
            }
            _ if self.has("--root") => {
                self.chosen_by("--root", Target::of_host(&layout)?.ok_or_else(|| layout.not_set_up())?)
            }
            Some(name) => {
                let (stored, given) = (Target::of_context(&name)?, self.given(false)?);
                if !stored.differs_from_variable() && stored.admits(&given) {
                    self.warn_of_hidden_host(&layout, &name, &stored);
                    return Ok(given.or(stored));
                }
                if !self.has("--endpoints") {
                    return Err(conflict(CONTEXT, ENDPOINTS, "unset one, or choose with --context"));
                }
                self.warnings
                    .push(format!("--endpoints overrides {CONTEXT}, so the context {name} is not used"));
                Ok(given)
            }
            None => {
                let given = self.given(false)?;
                let current = current_context();
                let stored = match &current {
                    Some(name) => Target::of_context(name).map(Some),
                    None => Target::of_host(&layout),
                };
                match stored {
                    Ok(Some(stored)) if stored.lists_all(&given.endpoints) => {
                        if let Some(name) = &current {
                            self.warn_of_hidden_host(&layout, name, &stored);
                        }
                        let given = if stored.differs_from_variable() {
                            self.without_variables("--endpoints")?
                        } else {
                            given
                        };
                        Ok(given.or(stored))
                    }
                    Err(error) if given.endpoints.is_empty() => Err(error),
                    _ => Ok(given),
                }
            }
        }
    }

    /// Returns what `login` checks and stores. Without endpoints, it starts from what the context has.
    pub(super) fn for_login(
        &mut self,
        name: &str,
        is_named: bool,
        has_ca_hash: bool,
    ) -> Result<Target, CliError> {
        if has_ca_hash && self.has("--ca-file") {
            let what = "both --ca-hash and --ca-file are given".to_owned();
            return Err(CliError::Usage { what, hint: "remove one".to_owned() });
        }
        if self.has("--root") {
            self.warnings
                .push("--root has no effect, because `login` does not use a host's files".to_owned());
        }
        let (stored, command) = (Target::of_context(name), format!("`login {name}`"));
        let target = if self.endpoints.is_empty() {
            self.chosen_by(&command, stored?)?
        } else {
            let given = self.given(has_ca_hash)?;
            match stored.ok().filter(|_| is_named && !self.has("--endpoints")) {
                Some(stored) if stored.lists_all(&given.endpoints) => given.or(stored),
                Some(stored) if !stored.is_cluster_of(&given) => {
                    let hint =
                        "unset the variable to switch to that context, or give --endpoints to replace it";
                    return Err(conflict(&command, ENDPOINTS, hint));
                }
                _ => given,
            }
        };
        let rivals = [
            (ENDPOINTS, !target.lists_all(&exported_endpoints())),
            (CONTEXT, variable(CONTEXT).is_some_and(|other| other != name)),
        ];
        for (rival, _) in rivals.into_iter().filter(|(_, differs)| *differs) {
            self.warnings.push(format!("later commands follow {rival} instead of this context: unset it"));
        }
        Ok(target)
    }

    /// Returns the credentials of `login --ssh`, which asks the hosts for the endpoints and the CA.
    pub(super) fn for_login_over_ssh(&mut self) -> Result<Target, CliError> {
        if let Some(flag) = ["--endpoints", "--ca-file"].into_iter().find(|flag| self.has(flag)) {
            let hint = "remove it, because the hosts give the endpoints and the CA".to_owned();
            return Err(CliError::Usage { what: format!("--ssh cannot be used with {flag}"), hint });
        }
        Ok(Target { endpoints: Vec::new(), ..self.given(false)? })
    }

    /// Checks the flags of a command that acts as this host, which must not seem to act on another cluster.
    pub fn as_host(&mut self) -> Result<Target, CliError> {
        // The command itself reports what is wrong with the host's files.
        if let Ok(Some(host)) = Target::of_host(&Layout::new(self.place.root.as_deref())?) {
            let is_other = |name: String| !Target::of_context(&name).is_ok_and(|it| it.is_cluster_of(&host));
            if self.context()?.is_none()
                && self.endpoints.is_empty()
                && let Some(name) = current_context().filter(|name| is_other(name.clone()))
            {
                self.warnings.push(format!(
                    "this command acts on its host's cluster, and not on the current context {name}"
                ));
            }
            let has_other_endpoints =
                !self.endpoints.is_empty() && !self.endpoints.iter().any(|url| host.lists(url));
            let rivals = [
                ("--context", CONTEXT, self.context()?.is_some_and(is_other)),
                ("--endpoints", ENDPOINTS, has_other_endpoints),
            ];
            for (flag, variable, _) in rivals.into_iter().filter(|(.., differs)| *differs) {
                if self.has(flag) {
                    let hint =
                        "this command acts on its host's cluster: remove the flag, or run it on another host";
                    return Err(conflict(flag, "this host's files", hint));
                }
                self.warnings
                    .push(format!("{variable} has no effect, because this command acts as its host"));
            }
        }
        self.warn_about_flags(&["--root"], "acts as its host");
        Ok(Target::default())
    }

    /// Checks the flags of `init --on`.
    pub fn for_setup(&mut self) -> Target {
        self.warn_about_flags(&["--context"], "takes the cluster from its hosts");
        Target::default()
    }

    /// Checks the flags of a command that calls no registry, and reads only those in `used`.
    pub fn without_cluster(&mut self, used: &[&str]) -> Target {
        self.warn_about_flags(used, "calls no registry");
        Target::default()
    }

    /// Returns the context that the argument of `login` or `logout` names, or else the flag or the variable.
    pub fn context_name(&self, argument: Option<String>) -> Result<Option<String>, CliError> {
        match (argument, self.context()?) {
            (Some(one), Some(other)) if one != other && self.has("--context") => Err(CliError::Usage {
                what: format!("both the name {one} and --context {other} are given"),
                hint: "remove one".to_owned(),
            }),
            (argument, context) => Ok(argument.or(context)),
        }
    }

    /// Completes the flags with the settings that `flag` has chosen. The variables count only if they name that cluster.
    fn chosen_by(&mut self, flag: &str, stored: Target) -> Result<Target, CliError> {
        let exported = exported_endpoints();
        let given = if !exported.is_empty() && stored.lists_all(&exported) {
            self.given(false)?
        } else {
            self.without_variables(flag)?
        };
        if !stored.admits(&given) {
            return Err(conflict(flag, "--endpoints", "remove one"));
        }
        Ok(given.or(stored))
    }

    /// Completes the flags with the variables, unless `--endpoints` would take a token out of their cluster's TLS.
    fn given(&mut self, has_ca_hash: bool) -> Result<Target, CliError> {
        let mut given = Target::new(self.endpoints.to_vec(), self.credentials.sources()?);
        let credentials = Sources { ca_file: variable(CA_FILE).map(PathBuf::from), ..Sources::default() };
        let exported = Target::new(exported_endpoints(), credentials);
        if exported.endpoints.iter().any(|url| exported.uses_tls(url))
            && !exported.lists_all(&given.endpoints)
        {
            let has_other_ca = has_ca_hash || exported.has_other_ca(&given);
            if has_other_ca || !given.endpoints.iter().all(|url| exported.uses_tls(url)) {
                return self.without_variables("--endpoints");
            }
        }
        let completed = given.credentials.complete_from_env();
        completed.map_err(|error| CliError::Usage { what: error.to_string(), hint: String::new() })?;
        Ok(given)
    }

    fn without_variables(&mut self, flag: &str) -> Result<Target, CliError> {
        let names = [ENDPOINTS, CA_FILE].into_iter().chain(IDENTITY_VARIABLES);
        let ignored = Vec::from_iter(names.filter(|name| variable(name).is_some())).join(", ");
        if !ignored.is_empty() {
            self.warnings.push(format!("{flag} overrides {ignored}, which may belong to another cluster"));
        }
        let endpoints = if self.has("--endpoints") { self.endpoints.to_vec() } else { Vec::new() };
        Ok(Target::new(endpoints, self.credentials.sources()?))
    }

    /// Names a context that no flag has chosen, if this host belongs to another cluster.
    fn warn_of_hidden_host(&mut self, layout: &Layout, name: &str, context: &Target) {
        if !self.has("--endpoints")
            && let Ok(Some(host)) = Target::of_host(layout)
            && !context.is_cluster_of(&host)
        {
            self.warnings.push(format!(
                "using the context {name}, which is not this host's cluster; for that one, add `--root /`"
            ));
        }
    }

    fn warn_about_flags(&mut self, used: &[&str], reason: &str) {
        let unused =
            Vec::from_iter(self.flags.iter().copied().filter(|flag| !used.contains(flag))).join(", ");
        if !unused.is_empty() {
            self.warnings.push(format!("this command {reason}, so it ignores {unused}"));
        }
    }

    fn has(&self, flag: &'static str) -> bool {
        self.flags.contains(&flag)
    }

    /// An empty flag, as from an unset shell variable, must not select the current context.
    fn context(&self) -> Result<Option<String>, CliError> {
        let invalid =
            |why: &str| CliError::Usage { what: "invalid --context".to_owned(), hint: why.to_owned() };
        let text =
            self.place.context.as_deref().filter(|text| self.has("--context") || !text.trim().is_empty());
        text.map(|text| name(text).map_err(invalid)).transpose()
    }
}

impl Target {
    fn new(endpoints: Vec<String>, credentials: Sources) -> Target {
        Target { endpoints, credentials, ..Target::default() }
    }

    fn of_context(name: &str) -> Result<Target, CliError> {
        let Context { name, endpoints, credentials, destinations } = Store::find()?.read(name)?;
        Ok(Target { endpoints, credentials, context: Some(name), destinations })
    }

    fn of_host(layout: &Layout) -> Result<Option<Target>, CliError> {
        Ok(layout.credentials()?.map(|(endpoints, credentials)| Target::new(endpoints, credentials)))
    }

    /// Takes each setting that is missing from `stored`.
    fn or(self, stored: Target) -> Target {
        let (own, other) = (self.credentials, stored.credentials);
        Target {
            endpoints: if self.endpoints.is_empty() { stored.endpoints } else { self.endpoints },
            credentials: Sources {
                token: own.token.or(other.token),
                ca_file: own.ca_file.or(other.ca_file),
                certificate: own.certificate.or(other.certificate),
                tunnel: None,
            },
            context: stored.context,
            destinations: stored.destinations,
        }
    }

    /// Returns whether the endpoints of `given` are this cluster's: they are listed, or its CA will verify them.
    fn admits(&self, given: &Target) -> bool {
        let verifies = self.credentials.ca_file.is_some() && !self.has_other_ca(given);
        self.lists_all(&given.endpoints) || (verifies && given.endpoints.iter().all(|url| self.uses_tls(url)))
    }

    fn differs_from_variable(&self) -> bool {
        let exported = exported_endpoints();
        !exported.is_empty() && !exported.iter().any(|url| self.lists(url))
    }

    fn is_cluster_of(&self, other: &Target) -> bool {
        self.endpoints.iter().any(|url| other.lists(url))
            || (other.credentials.ca_file.is_some() && !self.has_other_ca(other))
    }

    fn has_other_ca(&self, given: &Target) -> bool {
        let own = self.credentials.ca_file.as_deref();
        given.credentials.ca_file.as_deref().is_some_and(|ca| !own.is_some_and(|own| have_same_ca(own, ca)))
    }

    fn lists(&self, url: &str) -> bool {
        self.endpoints.iter().any(|own| is_same(&self.with_scheme(own), &self.with_scheme(url)))
    }

    fn lists_all(&self, urls: &[String]) -> bool {
        urls.iter().all(|url| url.trim().is_empty() || self.lists(url))
    }

    fn uses_tls(&self, url: &str) -> bool {
        self.with_scheme(url).starts_with("https://")
    }

    fn with_scheme(&self, url: &str) -> String {
        let (url, scheme) = (
            url.trim().to_ascii_lowercase(),
            if self.credentials.has_tls_files() { "https" } else { "http" },
        );
        if url.contains("://") { url } else { format!("{scheme}://{url}") }
    }
}

fn current_context() -> Option<String> {
    Store::find().ok()?.current()
}

/// Returns the context that a command without flags uses, and a message if a variable overrides the one of `login`.
pub(super) fn context_in_use() -> (Option<String>, Option<String>) {
    let current = current_context();
    let Some(name) = variable(CONTEXT).or_else(|| current.clone()) else { return (None, None) };
    if Target::of_context(&name).is_ok_and(|stored| !stored.lists_all(&exported_endpoints())) {
        return (None, Some(format!("{ENDPOINTS} overrides the context {name}")));
    }
    let hidden = current.filter(|current| *current != name);
    (Some(name), hidden.map(|current| format!("{CONTEXT} overrides the context {current}")))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !internal::is_unset(value))
}

fn exported_endpoints() -> Vec<String> {
    variable(ENDPOINTS)
        .unwrap_or_default()
        .split(',')
        .filter(|url| !url.is_empty())
        .map(str::to_owned)
        .collect()
}

fn conflict(one: &str, other: &str, hint: &str) -> CliError {
    CliError::Usage { what: format!("{one} and {other} do not name the same cluster"), hint: hint.to_owned() }
}
