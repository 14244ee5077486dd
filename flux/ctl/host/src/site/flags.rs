//! The command line of `apply`, and what it means for each service.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, FromArgMatches, Subcommand};
use flux_client::check_version;
use flux_session::CliError;
use flux_session::flags::instance::Reason;
use flux_session::flags::values::duration;

use super::file::SiteFile;
use super::service::Service;
use super::source::Source;
use crate::Parser;

#[derive(Debug, Args)]
#[allow(missing_docs, reason = "clap would put doc comments in the help")]
pub struct Apply {
    /// The services that get --version [default: those that have `upload`].
    #[arg(value_name = "SERVICE", requires = "new_version")]
    services: Vec<String>,
    /// The file that describes the site. The keys of a further file override those of the earlier ones.
    #[arg(short, long = "file", value_name = "FILE", default_value = "flux.yaml")]
    files: Vec<PathBuf>,
    /// Deploy this version. Without it, a service gets the version in the file, or keeps the one that it runs.
    #[arg(id = "new_version", long = "version", value_name = "VERSION", value_parser = version)]
    pub(super) version: Option<String>,
    /// Print the difference, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Also uninstall the services that `apply` has created and the file no longer has, and those on hosts that `on` no
    /// longer names. Their data stays.
    #[arg(long)]
    pub(super) prune: bool,
    /// Only upload and deploy the version, with the settings that the hosts have. This needs the grant deploy, and no secrets.
    #[arg(long, conflicts_with_all = ["prune", "allow_public", "dry_run"])]
    pub(super) deploy_only: bool,
    /// In each deploy, hold the requests and stop the old version before --before-deploy runs.
    #[arg(long)]
    stop_first: bool,
    /// How long each step of a deploy lasts [default: that of `deploy`].
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    hold: Option<Duration>,
    /// Accept that new copies answer with other statuses, such as 404 for pages that were removed.
    #[arg(long)]
    allow_status_change: bool,
    /// Allow a route to lose its policy, or to make an internal service public.
    #[arg(long)]
    pub(super) allow_public: bool,
    /// Go ahead although no balancer is connected.
    #[arg(long)]
    ignore_lost_balancers: bool,
    #[command(flatten)]
    reason: Reason,
    /// Print the JSON schema of the file, for an editor.
    #[arg(long, exclusive = true)]
    schema: bool,
    #[arg(skip)]
    pub file: Option<SiteFile>,
}

fn version(text: &str) -> Result<String, String> {
    check_version(text).map(|()| text.to_owned())
}

impl Apply {
    /// Reads and checks the files, unless the command needs none.
    pub fn read_files(&mut self, parser: Parser) -> Result<(), CliError> {
        if self.schema {
            return Ok(());
        }
        let file = SiteFile::of(Source::read(&self.files)?, parser)?;
        let usage = |what: String, hint: &str| Err(CliError::Usage { what, hint: hint.to_owned() });
        for name in &self.services {
            match file.service(name) {
                None => {
                    return usage(format!("the file has no service {name:?}{}", file.suggestion(name)), "");
                }
                Some(Service { release_of: Some(owner), .. }) => {
                    return usage(format!("{name} has the release of {owner}"), "name that service instead");
                }
                Some(_) => {}
            }
        }
        if self.version.is_some() && !file.services.iter().any(|service| self.gives_version_to(service)) {
            let what =
                "--version applies to the services that have `upload`, and the file has none".to_owned();
            return usage(what, "name the services, as in `registryctl apply web --version v2`");
        }
        self.file = Some(file);
        Ok(())
    }

    /// Returns whether the command can change the cluster.
    pub fn changes_cluster(&self) -> bool {
        !self.dry_run && !self.schema
    }

    /// Returns whether the command handles cancellation itself, to release its lock.
    pub fn handles_stop(&self) -> bool {
        !self.deploy_only
    }

    pub(super) fn gives_version_to(&self, service: &Service) -> bool {
        let is_default = self.services.is_empty() && service.upload.is_some();
        self.version.is_some() && (is_default || self.services.contains(&service.name))
    }

    /// Returns the version that the command or the file decides for a service that has a release of its own.
    pub(super) fn version_of<'a>(&'a self, service: &'a Service) -> Option<&'a str> {
        self.version.as_deref().filter(|_| self.gives_version_to(service)).or(service.version.as_deref())
    }

    /// Iterates over the flags that it passes to `install` and `deploy`.
    pub(super) fn waivers(&self) -> impl Iterator<Item = &'static str> {
        let flags = [
            (self.allow_status_change, "--allow-status-change"),
            (self.ignore_lost_balancers, "--ignore-lost-balancers"),
        ];
        flags.into_iter().filter_map(|(is_given, flag)| is_given.then_some(flag))
    }

    pub(super) fn deploy_command(
        &self,
        service: &str,
        version: &str,
    ) -> Result<flux_commands::Command, CliError> {
        let mut words = vec!["deploy".to_owned(), format!("--why={}", self.reason.why)];
        words.extend(self.hold.map(|hold| format!("--hold={}ms", hold.as_millis())));
        words.extend(self.waivers().chain(self.stop_first.then_some("--stop-first")).map(str::to_owned));
        words.extend(["--", service, version].map(str::to_owned));
        let program = flux_commands::Command::augment_subcommands(
            clap::Command::new("registryctl").no_binary_name(true),
        );
        let command =
            program.try_get_matches_from(words).and_then(|it| flux_commands::Command::from_arg_matches(&it));
        command.map_err(|error| CliError::Usage { what: error.to_string(), hint: String::new() })
    }
}
