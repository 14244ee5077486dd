//! Writes the configuration, the keys and the tokens of a host's roles.

use std::fmt::Write;
use std::net::SocketAddr;

use flux_commands::prometheus::METRICS_PORT;
use flux_session::CliError;
use flux_session::host::internal_listener::URL_VARIABLE;
use flux_session::host::layout::{self, BALANCER_USER, ENDPOINTS_VARIABLE, Layout, NODE_USER};
use flux_supervisor::ADDRESS_VARIABLE;
use flux_tls::KeyFiles;
use flux_tls::issue::Renewal;
use serde_json::Value;

use super::applied::Applied;
use super::record::{BALANCER, Cluster, GRPC_PORT, NODE, PEER_PORT, Pending, REST_PORT, Record, SERVICES};
use super::service_files::env_value;
use super::shared::{SEALING_KEY_FILE, replace_files};
use crate::system::changes::Changes;

/// The starts of the lines that `hosts refresh` replaces.
pub(crate) const REGISTRY_KEY: &str = "serviceRegistryURL: ";
pub(crate) const JOIN_KEY: &str = "join: ";

/// The drop-in that starts the socket unit of each internal listener.
pub(crate) const INTERNAL_SOCKETS: &str = "etc/systemd/system/flux-balancer.service.d/20-internal.conf";

/// The drop-in with the addresses of `flux-balancer.socket`.
pub(crate) const PUBLIC_SOCKETS: &str = "etc/systemd/system/flux-balancer.socket.d/10-host.conf";

const DOCS: &str = "/usr/share/doc/flux/docs/reference";

/// The end of a public balancer's `balancer.yaml`.
pub(crate) const ROUTES_SECTION: &str = "
# Services bring their own routes.
registryRoutes: true
routes:
  # No service can publish its metrics at this path.
  - name: hide-metrics
    match: { path: { exact: /metrics } }
    respond: { status: 404 }
";

/// What the files are made from.
pub(crate) struct Files<'a> {
    pub(crate) layout: &'a Layout,
    pub(crate) record: &'a Record,
    pub(crate) pending: &'a Pending,
    pub(crate) cluster: &'a Cluster,
}

impl Files<'_> {
    pub(crate) fn write(&self, changes: &mut Changes<'_>) -> Result<(), CliError> {
        let Files { layout, record, pending, cluster } = self;
        changes.systemctl_on_failure(&["daemon-reload"]);
        // First, because the package's unit creates a CA of its own if this file is missing.
        changes.write(layout::CA, &cluster.ca_pem, 0o644, None)?;
        changes.write(layout::HOST_TOKEN, &line(&pending.host_token), 0o600, None)?;
        let mut client = format!(
            "# How registryctl and flux-run@.service reach the registry. `registryctl hosts refresh` updates the endpoints.\n\
             {ENDPOINTS_VARIABLE}{}\nREGISTRY_CA_FILE={}\n",
            cluster.endpoints.join(","),
            env_value(&layout.shown(layout::CA))
        );
        client += &format!("{ADDRESS_VARIABLE}={}\n", record.address);
        client.extend(record.internal().map(|address| format!("{URL_VARIABLE}=http://{address}\n")));
        changes.write(layout::CLIENT_ENV, &client, 0o644, None)?;
        // A host that joins again may have fewer roles than before.
        if record.has(NODE) {
            self.write_node(changes)?;
        } else {
            remove(changes, &[layout::CA_KEY, layout::NODE_KEY, layout::ROOT_TOKEN, layout::SEED])?;
        }
        if !record.has(BALANCER) {
            remove(changes, &[layout::SEALING_KEY, INTERNAL_SOCKETS])?;
        }
        if record.has_balancer() {
            self.write_balancer(changes)?;
        } else {
            remove(changes, &[layout::BALANCER_TOKEN])?;
        }
        if record.has(SERVICES) {
            changes.directory(layout::SERVICES, 0o700, None, None)?;
        }
        Ok(())
    }

    fn write_node(&self, changes: &mut Changes<'_>) -> Result<(), CliError> {
        let (Files { layout, record, pending, cluster }, user) = (self, Some(NODE_USER));
        changes.directory(layout::NODE_SECRETS, 0o750, None, user)?;
        changes.directory(layout::NODE_STATE, 0o700, user, user)?;
        changes.write(layout::CA_KEY, &cluster.ca_key_pem, 0o600, user)?;
        changes.write(layout::NODE_KEY, &pending.node_key, 0o600, user)?;
        changes.write(layout::ROOT_TOKEN, &line(&cluster.root_token), 0o600, user)?;
        let files = |cert, key| KeyFiles { cert: layout.path(cert), key: layout.path(key) };
        let renewal = Renewal {
            authority: files(layout::CA, layout::CA_KEY),
            identity: files(layout::NODE_CERTIFICATE, layout::NODE_KEY),
            node_id: record.node_id,
            hosts: [record.address.to_string()]
                .into_iter()
                .chain(flux_tls::issue::TUNNEL_NAMES.map(String::from))
                .collect(),
        };
        let failed = |error| CliError::Other(format!("cannot issue the node's certificate: {error}"));
        if let Some(issued) = renewal.issue_if_due().map_err(failed)? {
            changes.write(layout::NODE_CERTIFICATE, &issued.chain_pem, 0o644, user)?;
        }

        let mut text = format!(
            "# Written by `registryctl {}`. The keys are described in {DOCS}/node-configuration.md.\nid: {}\nname: {}\n",
            record.command(),
            record.node_id,
            scalar(&record.name)
        );
        self.add_paths(&mut text, &[("dir", layout::NODE_DATA)]);
        for (key, port) in [("rest", REST_PORT), ("grpc", GRPC_PORT), ("peer", PEER_PORT)] {
            add(&mut text, key, &scalar(&record.at(port).to_string()));
        }
        if let Some(consul) = record.consul {
            add(&mut text, "consul", &scalar(&record.at(consul.port).to_string()));
            add(&mut text, "runChecks", &consul.run_checks.to_string());
        }
        text += "\n";
        let paths = [
            ("tlsCa", layout::CA),
            ("tlsCaKey", layout::CA_KEY),
            ("tlsCert", layout::NODE_CERTIFICATE),
            ("tlsKey", layout::NODE_KEY),
            ("rootTokenFile", layout::ROOT_TOKEN),
        ];
        self.add_paths(&mut text, &paths);
        if let Some((_, seed)) = &pending.founding {
            changes.write(
                layout::SEED,
                &serde_json::to_string(seed).expect("the seed is valid JSON"),
                0o600,
                user,
            )?;
            self.add_paths(&mut text, &[("seedFile", layout::SEED)]);
        }
        text.extend(cluster.peer.iter().map(|peer| format!("{JOIN_KEY}{}\n", scalar(peer))));
        changes.write(layout::NODE_CONFIG, &text, 0o644, None).map(drop)
    }

    fn write_balancer(&self, changes: &mut Changes<'_>) -> Result<(), CliError> {
        let (Files { layout, record, pending, cluster }, user) = (self, Some(BALANCER_USER));
        changes.directory(layout::BALANCER_SECRETS, 0o750, None, user)?;
        changes.write(layout::BALANCER_TOKEN, &line(&pending.balancer_token), 0o600, user)?;
        changes.write(layout::ADMIN_TOKEN, &line(&pending.admin_token), 0o600, user)?;
        if let Some(shared) = &cluster.shared {
            changes.write(layout::SEALING_KEY, &shared.sealing_key, 0o600, user)?;
            Applied { entries: shared.applied.clone(), ..Applied::default() }.write(changes)?;
        }
        let acme = cluster.shared.as_ref().and_then(|shared| shared.acme.clone());
        let is_public = record.has(BALANCER);
        let listeners = if is_public { record.listeners(acme.is_some()) } else { Vec::new() };

        let mut text = format!(
            "# Written by `registryctl {}`. The keys are described in {DOCS}/balancer-configuration.md.\n\
             name: {}\n{REGISTRY_KEY}{}\n",
            record.command(),
            scalar(&record.name),
            scalar(&cluster.endpoints.join(","))
        );
        let paths = [
            ("registryCaFile", layout::CA),
            ("registryTokenFile", layout::BALANCER_TOKEN),
            ("stateDir", layout::BALANCER_STATE),
            ("adminTokenFile", layout::ADMIN_TOKEN),
        ];
        self.add_paths(&mut text, &paths);
        add(&mut text, "admin", &scalar(&record.admin().to_string()));
        add(&mut text, "metrics", &scalar(&record.at(METRICS_PORT).to_string()));
        text += &listeners_section(&listeners);
        if let Some(address) = record.internal() {
            text.extend(is_public.then(|| {
                format!("  # For calls between services. flux-internal@{address}.socket has this one.\n")
            }));
            text.extend(["  - ", &internal_entry(address, None), "\n"]);
        }
        let proxies = cluster.shared.as_ref().and_then(|shared| shared.trusted_proxies.as_ref());
        if let Some(proxies) =
            proxies.filter(|proxies| proxies.as_array().is_none_or(|list| !list.is_empty()))
        {
            add(&mut text, "trustedProxies", &proxies.to_string());
        }
        self.add_policies(&mut text, changes)?;
        if let Some(mut acme) = acme {
            replace_files(&mut acme, &mut |key, contents| {
                let name: String =
                    key.trim_end_matches("File").chars().filter(char::is_ascii_alphanumeric).collect();
                let path = format!("{}/acme-{name}", layout::BALANCER_SECRETS);
                changes.write(&path, contents, 0o600, user).map(|_| layout.shown(&path))
            })?;
            acme.insert(SEALING_KEY_FILE.to_owned(), layout.shown(layout::SEALING_KEY).into());
            text +=
                "\n# `registryctl invite` passes this section and its files on to new balancers.\nacme:\n";
            for (key, value) in acme {
                add(
                    &mut text,
                    &format!("  {}", scalar(&key)),
                    &value.as_str().map_or_else(|| value.to_string(), scalar),
                );
            }
        }
        text.extend(is_public.then_some(ROUTES_SECTION));
        // Hooks, policies and the headers of routes may hold secrets, now or after an edit.
        changes.write(layout::BALANCER_CONFIG, &text, 0o600, user)?;

        // With only a port, systemd listens on the address families that the kernel has at each boot.
        let socket = |address: &SocketAddr| match address.ip().is_unspecified() {
            true => format!("ListenStream={}\n", address.port()),
            false => format!("ListenStream={address}\n"),
        };
        // The service requires flux-balancer.socket, which needs an address.
        let sockets: String =
            listeners.iter().chain(&record.internal().filter(|_| !is_public)).map(socket).collect();
        for (unit, settings) in [
            ("flux-balancer.socket", format!("[Socket]\nBindIPv6Only=both\nListenStream=\n{sockets}")),
            // The name in the file applies.
            ("flux-balancer.service", "[Service]\nUnsetEnvironment=BALANCER_NAME\n".to_owned()),
        ] {
            let directory = format!("{}/{unit}.d", layout::UNITS);
            changes.directory(&directory, 0o755, None, None)?;
            let text = format!("# Written by `registryctl {}`.\n{settings}", record.command());
            changes.write(&format!("{directory}/10-host.conf"), &text, 0o644, None)?;
        }
        if let Some(address) = record.internal().filter(|_| is_public) {
            changes.write(INTERNAL_SOCKETS, &format!("[Unit]\n{}", wants_socket(address)), 0o644, None)?;
        }
        Ok(())
    }

    /// Appends the section `policies` to `text`, and writes the users file of each policy that has one.
    fn add_policies(&self, text: &mut String, changes: &mut Changes<'_>) -> Result<(), CliError> {
        let Some(shared) = self.cluster.shared.as_ref().filter(|shared| !shared.policies.is_empty()) else {
            return Ok(());
        };
        text.push_str("\n# Copied from the inviting host.\npolicies:\n");
        for (name, mut policy) in shared.policies.clone() {
            if let Some(keys) = policy.as_object_mut() {
                let path = format!("{}/{}.htpasswd", layout::BALANCER_SECRETS, name.replace('/', "_"));
                replace_files(keys, &mut |_, contents| {
                    changes
                        .write(&path, contents, 0o600, Some(BALANCER_USER))
                        .map(|_| self.layout.shown(&path))
                })?;
            }
            add(text, &format!("  {}", scalar(&name)), &policy.to_string());
        }
        Ok(())
    }

    fn add_paths(&self, text: &mut String, paths: &[(&str, &str)]) {
        paths.iter().for_each(|(key, path)| add(text, key, &scalar(&self.layout.shown(path))));
    }
}

/// Returns the `listeners` of `balancer.yaml`. A second address is that for HTTPS.
pub(crate) fn listeners_section(addresses: &[SocketAddr]) -> String {
    let mut text = "\n# flux-balancer.socket has the same addresses.\nlisteners:\n".to_owned();
    let options = match addresses {
        [_] => [""; 2],
        _ => ["    redirectToHttps: true\n", "    tls: { auto: true }\n"],
    };
    for (address, option) in addresses.iter().zip(options) {
        add(&mut text, "  - address", &scalar(&address.to_string()));
        text += option;
    }
    text
}

/// Returns the entry of `listeners` for an internal listener that admits `subnet`.
pub(crate) fn internal_entry(address: SocketAddr, subnet: Option<&str>) -> String {
    let allow = subnet.map(|subnet| format!(", allow: [{subnet}]")).unwrap_or_default();
    format!("{{ address: \"{address}\", internal: true{allow} }}")
}

/// Returns a line of [`INTERNAL_SOCKETS`].
pub(crate) fn wants_socket(address: SocketAddr) -> String {
    format!("Wants=flux-internal@{address}.socket\n")
}

fn remove(changes: &mut Changes<'_>, paths: &[&str]) -> Result<(), CliError> {
    paths.iter().try_for_each(|path| changes.remove(path).map(drop))
}

fn add(text: &mut String, key: &str, value: &str) {
    writeln!(text, "{key}: {value}").expect("writing to a String cannot fail");
}

fn line(text: &str) -> String {
    format!("{}\n", text.trim_end())
}

/// Returns `text` as a YAML scalar, with quotes if it needs them.
pub(crate) fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '/')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-:,@".contains(&byte))
        && !text.ends_with(':')
        && !text.eq_ignore_ascii_case("null");
    if is_plain { text.to_owned() } else { Value::from(text).to_string() }
}
