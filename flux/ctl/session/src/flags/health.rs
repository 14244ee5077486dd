//! The flags that define an instance's health check. The record carries their values as metadata.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use flux_probe::{Definition, Kind, Statuses, TIMEOUT_MAX, key};

use crate::CliError;
use crate::flags::values::duration;

#[derive(Clone, Debug, Args)]
pub(crate) struct HealthFlags {
    /// The type of the health check. `http` requests --health-path, `tcp` opens a connection, and `grpc` calls the
    /// standard health service, which is the default with --meta protocol=grpc [default: http, but for `register` the
    /// balancer's setting].
    #[arg(long, value_name = "TYPE", value_enum, ignore_case = true)]
    health_check: Option<KindName>,
    /// How long one health check may take, up to 30s [default: the balancer's setting].
    #[arg(long, value_name = "DURATION", value_parser = timeout)]
    health_timeout: Option<String>,
    /// The HTTP status codes that pass the health check, such as 200-299,401 [default: the balancer's setting].
    #[arg(long, value_name = "CODES", value_parser = statuses)]
    health_statuses: Option<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum KindName {
    Http,
    Tcp,
    Grpc,
}

impl HealthFlags {
    pub(crate) fn is_empty(&self) -> bool {
        self.health_check.is_none() && self.health_timeout.is_none() && self.health_statuses.is_none()
    }

    /// Adds the flags to `metadata`. Fails if that has another value for one of them.
    pub(crate) fn add_to(&self, metadata: &mut BTreeMap<String, String>) -> Result<(), CliError> {
        let kind = self.health_check.map(|name| match name {
            KindName::Http => Kind::Http,
            KindName::Tcp => Kind::Tcp,
            KindName::Grpc => Kind::Grpc,
        });
        for (flag, key, value) in [
            ("--health-check", key::KIND, kind.map(Kind::name)),
            ("--health-timeout", key::TIMEOUT, self.health_timeout.as_deref()),
            ("--health-statuses", key::STATUSES, self.health_statuses.as_deref()),
        ] {
            let Some(value) = value else { continue };
            let given = metadata.insert(key.to_owned(), value.to_owned());
            if let Some(other) = given.filter(|other| !other.trim().eq_ignore_ascii_case(value)) {
                return Err(CliError::Usage {
                    what: format!("{flag} {value} conflicts with --meta {key}={other}"),
                    hint: "both set the same metadata key; remove one of them".to_owned(),
                });
            }
        }
        Ok(())
    }

    /// Returns a warning for each setting that the type of the check does not use. `path` is `--health-path`.
    pub(crate) fn unused(&self, path: &str, metadata: &[(String, String)]) -> Vec<String> {
        let mut metadata: BTreeMap<String, String> = metadata.iter().cloned().collect();
        if self.add_to(&mut metadata).is_err() {
            return Vec::new();
        }
        let check = Definition::from_metadata(&metadata);
        let (kind, cause) = match (check.kind, metadata.get(key::KIND)) {
            (_, Some(name)) if Kind::from_name(name).is_none() => {
                return vec![format!("--meta health-check={name} has no effect; write http, tcp or grpc")];
            }
            (None, _) => return Vec::new(),
            (Some(kind), Some(name)) if self.health_check.is_some() => {
                (kind, format!("--health-check {name}"))
            }
            (Some(kind), Some(name)) => (kind, format!("--meta health-check={name}")),
            (Some(kind), None) => (kind, "--meta protocol=grpc".to_owned()),
        };
        let settings = [
            ("--health-path", path, kind == Kind::Http, "http"),
            ("--health-statuses", check.statuses.as_str(), kind == Kind::Http, "http"),
            ("--meta health-check-host", check.host.as_str(), kind != Kind::Tcp, "http"),
            ("--meta health-check-service", check.service.as_str(), kind == Kind::Grpc, "grpc"),
        ];
        let unused = settings.into_iter().filter(|(_, value, is_used, _)| !value.is_empty() && !is_used);
        unused
            .map(|(flag, .., needed)| {
                format!("{flag} has no effect with {cause}; remove it, or use --health-check {needed}")
            })
            .collect()
    }
}

fn timeout(text: &str) -> Result<String, String> {
    let time = duration(text)?;
    if time.is_zero() || time > TIMEOUT_MAX {
        return Err("expected more than 0s and at most 30s".to_owned());
    }
    Ok(text.trim().to_owned())
}

fn statuses(text: &str) -> Result<String, String> {
    text.parse::<Statuses>().map(|_| text.trim().to_owned()).map_err(|form| format!("expected {form}"))
}
