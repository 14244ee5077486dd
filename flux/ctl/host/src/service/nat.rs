//! Records whether the address of a service's `--host` is this host's own. At a boot, a late address would look like NAT.

use std::net::IpAddr;

use flux_input::network::is_private;
use flux_session::{CliError, Session};
use flux_supervisor::{Named, Run, Words, named};

use super::{Service, recorded_address};
use crate::config::record::Record;
use crate::config::service_files::with_option;
use crate::service::run_flags::RunFlags;
use crate::system::changes::Changes;

impl Service<'_> {
    /// Adds `--nat` or `--no-nat` to the flags of `install`. `old` has those of the present installation.
    pub(super) async fn decide_nat(
        &self,
        session: &Session<'_>,
        flags: &mut RunFlags,
        old: Option<&Run>,
    ) -> Result<(), CliError> {
        let run = Box::new(flags.check()?);
        if run.nat || run.no_nat || run.is_worker() {
            return Ok(());
        }
        let has_same_address =
            |old: &&Run| (&old.instance.host, &old.instance.url) == (&run.instance.host, &run.instance.url);
        match (old.filter(has_same_address), named(&run.instance).await) {
            (Some(old), _) if old.no_nat => flags.set("no-nat"),
            (_, Some(Named::Own(address))) if is_public(address) => flags.set("no-nat"),
            (Some(old), Some(Named::Foreign(_)) | None) if old.nat => flags.set("nat"),
            // The files of --root may be meant for another machine.
            (_, Some(Named::Foreign(address))) if self.layout.is_system && is_public(address) => {
                flags.set("nat");
                session.log(&format!("added --nat, because {address} is not an address of this host"));
            }
            (_, Some(Named::Foreign(address))) if self.layout.is_system && run.image.is_some() => {
                return Err(CliError::Refused {
                    what: format!("{address} is not an address of this host"),
                    hint: "bring it up first; if it belongs to a NAT gateway, give --nat, which publishes the container's \
                           port on all addresses"
                        .to_owned(),
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Makes that decision for a service that an earlier release has installed, or whose address has changed. The running
    /// supervisor may not know the flag, so call it just before that is replaced.
    pub(super) async fn record_nat(&self, session: &Session<'_>) -> Result<(), CliError> {
        let Some(run) = self.flags().filter(|run| !run.nat && !run.no_nat && !run.is_worker()) else {
            return Ok(());
        };
        let of_host =
            [Record::read(self.layout)?.map(|record| record.address), recorded_address(self.layout)];
        let flag = match named(&run.instance).await {
            Some(Named::Own(address)) if is_public(address) => "--no-nat",
            Some(Named::Foreign(address)) if is_public(address) && of_host.contains(&Some(address)) => {
                "--no-nat"
            }
            Some(Named::Foreign(address)) if !is_public(address) && !of_host.contains(&Some(address)) => {
                let name = self.name;
                if !self.serves_without_address(&run).await {
                    session.log(&format!(
                        "warning: {name} will wait for {address}; if that belongs to a NAT gateway, repeat `install` with --nat"
                    ));
                    return Ok(());
                }
                session
                    .log(&format!("added --nat to {name}, which serves although this host lacks {address}"));
                "--nat"
            }
            _ => return Ok(()),
        };
        match self.layout.read(&self.env)?.and_then(|text| with_option(&text, flag)) {
            Some(text) => Changes::new(self.layout).edit(&self.env, &text).map(drop),
            None => Ok(()),
        }
    }

    /// Returns whether the service is ready, and has no port that was published on the address while the host had it.
    async fn serves_without_address(&self, run: &Run) -> bool {
        let publishes =
            run.image.is_some() && !Words::of(run, "").is_ok_and(|words| words.has_host_network());
        self.property("ActiveState").await == "active"
            && self.problem().await.is_none()
            && (!publishes || self.open_port(run).await.is_some())
    }

    /// Returns the port of a container that is published on all addresses, although the service has an address of its
    /// own. A supervisor of 0.1.3 or earlier does that if the address is late.
    pub(super) async fn exposed_port(&self, run: &Run) -> Option<u16> {
        match named(&run.instance).await {
            _ if run.nat => None,
            Some(Named::Foreign(address)) if run.is_behind_nat(address) => None,
            Some(Named::Own(address)) if address.is_unspecified() => None,
            _ => self.open_port(run).await,
        }
    }

    /// Returns whether the files have `--nat` for a container, and the running supervisor has not.
    pub(super) async fn lacks_nat(&self, run: &Run) -> bool {
        let Some(supervisor) = self.supervisor().await.filter(|_| run.nat && run.image.is_some()) else {
            return false;
        };
        let line = std::fs::read(format!("/proc/{}/cmdline", supervisor.pid)).unwrap_or_default();
        !line.split(|byte| *byte == 0).any(|word| word == b"--nat")
    }

    async fn open_port(&self, run: &Run) -> Option<u16> {
        run.image.as_ref().filter(|_| self.layout.is_system)?;
        Box::pin(async { self.containers(run).await?.open_port().await }).await.ok()?
    }
}

fn is_public(address: IpAddr) -> bool {
    !is_private(address) && !address.is_unspecified()
}
