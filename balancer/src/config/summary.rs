//! Formats the effective configuration for `balancer check`.

use std::fmt;
use std::time::Duration;

use super::Config;
use super::listeners::Listener;
use crate::pool::TlsSettings;

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let span = |d: Duration| humantime::format_duration(d);
        let listen = |l: &Listener| format!("{}://{}", l.scheme(), l.address);
        let listen: Vec<String> = self.listeners.iter().map(listen).collect();
        writeln!(f, "listen    {}   admin http://{}", listen.join(" "), self.admin)?;
        writeln!(f, "registry  {}", self.registry.join(", "))?;
        writeln!(f, "strategy  {}   workers {}", self.load_balancing.strategy.name(), self.workers)?;
        writeln!(
            f,
            "probes    {} every {}, timeout {}, path {}, healthy on {:?}, rise {}, fall {}",
            self.probe_method.name(),
            span(self.health.interval),
            span(self.probe_timeout),
            self.health.health_path,
            self.probe_statuses,
            self.health.rise,
            self.health.fall,
        )?;
        write!(
            f,
            "limits    connect {}, response {}, body idle {}, drain {}, connections {}",
            span(self.limits.connect_timeout),
            span(self.routes.limits().response_timeout),
            span(self.routes.limits().body_idle),
            span(self.limits.drain_grace),
            self.limits.connections_max,
        )?;
        let credentials = &self.credentials;
        let uses = [
            (self.admin_token_file.is_some(), "admin token"),
            (credentials.token.is_some() || credentials.token_file.is_some(), "registry token"),
            (credentials.identity.is_some(), "client certificate for the registry"),
        ];
        let uses: Vec<&str> = uses.iter().filter_map(|(is_set, name)| is_set.then_some(*name)).collect();
        if !uses.is_empty() {
            write!(f, "\nsecurity  {}", uses.join(", "))?;
        }
        if let Some(acme) = &self.acme {
            write!(f, "\nacme      {}", acme.directory)?;
        }
        if let Some(ranges) = self.upstream_networks.ranges() {
            write!(
                f,
                "\nnetworks  {}",
                ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            )?;
        }
        if self.upstream_tls != TlsSettings::default() {
            let services = self.upstream_tls.services.iter().map(|(name, profile)| (name.as_str(), profile));
            for (service, profile) in services.chain([("*", &self.upstream_tls.default)]) {
                write!(
                    f,
                    "\nhttps     {service}: CA {}, client certificate {}, server name {}",
                    profile.ca.as_ref().map_or("of the system".into(), |path| path.to_string_lossy()),
                    profile.identity.as_ref().map_or("none".into(), |files| files.cert.to_string_lossy()),
                    profile.server_name.as_deref().unwrap_or("from the URL"),
                )?;
            }
        }
        for (service, protocol) in self.routes.protocols() {
            write!(f, "\nprotocol  {service}: {}", protocol.name())?;
        }
        for (name, policy) in &self.features.policies {
            write!(f, "\npolicy    {name}: {}", policy.describe())?;
        }
        for option in self.features.describe() {
            write!(f, "\ndefaults  {option}")?;
        }
        for line in &self.route_lines {
            write!(f, "\nroute     {line}")?;
        }
        for target in self.listeners.iter().flat_map(|listener| listener.tcp.iter()) {
            write!(f, "\nroute     {target}")?;
        }
        if let Some(sources) = self.routes.sources() {
            let tags = sources.formats.iter().map(|format| format!("{} tags", format.name()));
            let names: Vec<String> =
                sources.stored.then(|| "stored routes".to_owned()).into_iter().chain(tags).collect();
            write!(f, "\nroute     from the registry: {}", names.join(", "))?;
        }
        if self.routes.has_default_pool() {
            write!(
                f,
                "\nroute     other requests -> the services that are not internal and have never had a route"
            )?;
        }
        for warning in &self.warnings {
            write!(f, "\nwarning   {warning}")?;
        }
        Ok(())
    }
}
