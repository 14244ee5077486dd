//! The command line of `install`.

use clap::Args;
use flux_session::host::layout::Layout;

use super::run_flags::RunFlags;
use super::sandbox::SandboxFlags;
use crate::config::record::is_name;
use crate::remote::On;
use crate::remote::protocol::{FromSite, Sent};
use crate::remote::releases::Releases;

#[derive(Args)]
pub struct Install {
    #[command(flatten)]
    pub(super) run: RunFlags,
    /// Delete a variable that an earlier `install` has stored. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub(super) unset_env: Vec<String>,
    /// Add the grant read:SERVICE or balance:SERVICE to the service's token, for a program that finds other services
    /// with the SDK. It implies --pass-credentials. May be repeated.
    #[arg(long, value_name = "GRANT", value_delimiter = ',', value_parser = grant, conflicts_with = "image")]
    pub(super) grant: Vec<String>,
    #[command(flatten)]
    pub(super) waivers: flux_supervisor::WaiverFlags,
    #[command(flatten)]
    pub(super) sandbox: SandboxFlags,
    /// Allow --route on a host name that belongs to another service. It works only on a host that has a node.
    #[arg(long, requires = "route")]
    pub(super) share_host: bool,
    /// Print what would change, and what would stay although the command lacks it. Nothing is changed or uploaded.
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    _on: On,
    /// With --on, give the current and the previous release to the hosts that lack them. The first release comes from this
    /// directory, and a later one from a host that has it.
    #[arg(long = "upload", value_name = "DIR", requires = "on")]
    _upload: Option<std::path::PathBuf>,
    /// What `--on` has sent.
    #[arg(skip)]
    pub(crate) sent: Option<Sent>,
}

/// It leaves out the secrets.
impl std::fmt::Debug for Install {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Install").field("service", &self.run.service).finish_non_exhaustive()
    }
}

impl Install {
    pub(crate) fn releases<'a>(&self, layout: &'a Layout) -> Option<Releases<'a>> {
        Releases::of_words(layout, &self.run.options(), &self.run.command)
    }

    pub(super) fn site(&self) -> Option<&FromSite> {
        self.sent.as_ref()?.site.as_ref()
    }
}

/// The registry checks it too, but only after the first node has started.
fn grant(text: &str) -> Result<String, &'static str> {
    match text.split_once(':').unwrap_or((text, "*")) {
        ("read", scope) if scope == "*" || is_name(scope.strip_suffix('*').unwrap_or(scope)) => {
            Ok(text.to_owned())
        }
        ("balance", service) if is_name(service) => Ok(text.to_owned()),
        _ => Err("a host can give only read, or balance for one service, as in read:pay"),
    }
}
