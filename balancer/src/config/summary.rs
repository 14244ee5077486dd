//! Formats the effective configuration for `balancer check`.

use std::fmt;
use std::time::Duration;

use super::Config;
use super::listeners::Listener;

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
        for (service, protocol) in self.routes.protocols() {
            write!(f, "\nprotocol  {service}: {}", protocol.name())?;
        }
        for line in &self.route_lines {
            write!(f, "\nroute     {line}")?;
        }
        for warning in &self.warnings {
            write!(f, "\nwarning   {warning}")?;
        }
        Ok(())
    }
}
