//! Records whether the address of a service's `--host` is this host's own. At a boot, a late address would look like NAT.

use std::net::IpAddr;

use flux_input::network::is_private;
use flux_session::{CliError, Session};
use flux_supervisor::{Named, Run, named};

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

    /// Makes that decision for a service that an earlier release has installed, or whose address has changed.
    pub(super) async fn record_nat(&self, session: &Session<'_>) -> Result<(), CliError> {
        let Some(run) = self.flags().filter(|run| !run.nat && !run.no_nat && !run.is_worker()) else {
            return Ok(());
        };
        let of_host =
            [Record::read(self.layout)?.map(|record| record.address), recorded_address(self.layout)];
        match named(&run.instance).await {
            Some(Named::Own(address)) if is_public(address) => {}
            Some(Named::Foreign(address)) if is_public(address) && of_host.contains(&Some(address)) => {}
            Some(Named::Foreign(address)) if !is_public(address) && !of_host.contains(&Some(address)) => {
                session.log(&format!(
                    "warning: {} will wait for {address}; if that belongs to a NAT gateway, repeat `install` with --nat",
                    self.name
                ));
                return Ok(());
            }
            _ => return Ok(()),
        }
        match self.layout.read(&self.env)?.and_then(|text| with_option(&text, "--no-nat")) {
            Some(text) => Changes::new(self.layout).edit(&self.env, &text).map(drop),
            None => Ok(()),
        }
    }
}

fn is_public(address: IpAddr) -> bool {
    !is_private(address) && !address.is_unspecified()
}
