//! Presents a record of any protocol as a Eureka instance.

use std::net::IpAddr;

use registry_catalog::{Record, Spec};

use super::{
    Format, InstanceStatus, RENEWAL_INTERVAL_DEFAULT, attribute, eureka, key, status, writer::Writer,
};

const DEFAULT_CLASS: &str = "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo";
const AMAZON_CLASS: &str = "com.netflix.appinfo.AmazonInfo";

/// Returns the id that Eureka clients see. Other instances show their catalog id, because a Consul id is unique only
/// on its node.
pub fn client_id(spec: &Spec) -> &str {
    eureka(spec).map_or(spec.id.as_str(), |foreign| &foreign.client_id)
}

/// Returns the `lastDirtyTimestamp` of a registration, if it had one. It orders the registrations of an instance.
pub fn dirty_timestamp(spec: &Spec) -> Option<u64> {
    attribute(spec, key::DIRTY_TIMESTAMP)?.parse().ok()
}

/// Returns the instance's `ipAddr` if its URL has a host name. The name of a container often resolves nowhere else.
pub fn fallback_address(spec: &Spec) -> Option<IpAddr> {
    Address::parse(&spec.url).filter(|address| address.host.parse::<IpAddr>().is_err())?;
    attribute(spec, key::IP_ADDRESS)?.parse().ok()
}

/// Returns the comma-separated virtual host names by which clients find the instance.
pub fn virtual_hosts(spec: &Spec, secure: bool) -> &str {
    match eureka(spec) {
        Some(_) => attribute(spec, if secure { key::SECURE_VIP } else { key::VIP }).unwrap_or_default(),
        None => spec.service.as_str(),
    }
}

/// Returns the virtual host names that differ from the instance's service, in lower case.
pub fn aliases(spec: &Spec) -> impl Iterator<Item = String> {
    let names = [false, true].into_iter().flat_map(|secure| virtual_hosts(spec, secure).split(','));
    let names = names.map(|name| name.trim().to_ascii_lowercase());
    names.filter(|name| !name.is_empty() && name != spec.service.as_str())
}

/// Writes the fields of an instance. It adds none to Eureka's, because Java clients may reject unknown fields.
pub fn write(out: &mut Writer, record: &Record, action: &str) {
    let (spec, changed_ms) = (&*record.spec, record.changed.at_ms);
    let number = |name| attribute(spec, name).and_then(|text| text.parse::<u64>().ok());
    let address = Address::parse(&spec.url);
    let host = address.as_ref().filter(|_| eureka(spec).is_none()).map_or(spec.host.as_str(), |url| url.host);
    let (status, overridden) = (status::shown(spec), status::overridden(spec));

    out.text("instanceId", client_id(spec));
    out.text("hostName", host);
    out.text("app", &spec.service.as_str().to_ascii_uppercase());
    out.text("ipAddr", attribute(spec, key::IP_ADDRESS).unwrap_or(host));
    out.text("status", status.as_str());
    let name = if out.format == Format::Json { "overriddenStatus" } else { "overriddenstatus" };
    out.text(name, overridden.as_str());
    if eureka(spec).is_some() {
        for (name, enabled) in [(key::PORT, key::PORT_ENABLED), (key::SECURE_PORT, key::SECURE_PORT_ENABLED)]
        {
            out.port(name, number(name).unwrap_or(0), attribute(spec, enabled) == Some("true"));
        }
    } else {
        let (port, secure) =
            address.as_ref().map_or((spec.port, false), |address| (address.port, address.secure));
        out.port(key::PORT, port.into(), !secure && port > 0);
        out.port(key::SECURE_PORT, if secure { port.into() } else { 443 }, secure);
    }
    out.number(key::COUNTRY, number(key::COUNTRY).unwrap_or(1));
    write_data_center(out, spec);
    // Heartbeats are not replicated, so every time is that of the last change.
    out.object("leaseInfo", |out| {
        out.number(
            key::RENEWAL_INTERVAL,
            number(key::RENEWAL_INTERVAL).unwrap_or(RENEWAL_INTERVAL_DEFAULT.into()),
        );
        out.number(key::DURATION, number(key::DURATION).unwrap_or(spec.ttl_ms.div_ceil(1_000).into()));
        out.number("registrationTimestamp", changed_ms);
        out.number("lastRenewalTimestamp", changed_ms);
        out.number("evictionTimestamp", 0);
        out.number("serviceUpTimestamp", if status == InstanceStatus::Up { changed_ms } else { 0 });
    });
    out.object("metadata", |out| {
        spec.metadata.iter().for_each(|(key, value)| out.pair(key, value));
        for (key, value) in [("version", &spec.version), ("zone", &spec.zone)] {
            if !value.is_empty() && spec.metadata.get(key).is_none() {
                out.pair(key, value);
            }
        }
    });
    write_links(out, spec, address);
    out.text("isCoordinatingDiscoveryServer", "false");
    out.text("lastUpdatedTimestamp", &changed_ms.to_string());
    out.text(key::DIRTY_TIMESTAMP, &dirty_timestamp(spec).unwrap_or(changed_ms).to_string());
    out.text("actionType", action);
}

fn write_data_center(out: &mut Writer, spec: &Spec) {
    let name = attribute(spec, key::DATA_CENTER).unwrap_or("MyOwn");
    let amazon = eureka(spec).filter(|_| name == "Amazon");
    out.object_with("dataCenterInfo", ["class", amazon.map_or(DEFAULT_CLASS, |_| AMAZON_CLASS)], |out| {
        out.text("name", name);
        let Some(foreign) = amazon else { return };
        out.object("metadata", |out| {
            for (name, value) in foreign.attributes.iter() {
                if let Some(name) = name.strip_prefix(key::DATA_CENTER_METADATA) {
                    out.pair(name, value);
                }
            }
        });
    });
}

/// Writes the URLs and the virtual host names.
fn write_links(out: &mut Writer, spec: &Spec, address: Option<Address<'_>>) {
    if eureka(spec).is_some() {
        for name in key::TEXTS {
            if let Some(value) = attribute(spec, name) {
                out.text(name, value);
            }
        }
        return;
    }
    if let Some(address) = address {
        let base = format!("{}{}", address.url(), address.path.trim_end_matches('/'));
        out.text("homePageUrl", &format!("{base}/"));
        if !spec.health_path.is_empty() {
            out.text("healthCheckUrl", &format!("{base}/{}", spec.health_path.trim_start_matches('/')));
        }
    }
    out.text(key::VIP, virtual_hosts(spec, false));
    out.text(key::SECURE_VIP, virtual_hosts(spec, true));
}

/// An HTTP URL without its credentials and fragment.
pub struct Address<'a> {
    pub secure: bool,
    /// The host, without the brackets of an IPv6 address.
    pub host: &'a str,
    pub port: u16,
    /// The path and query. May be empty.
    pub path: &'a str,
}

impl Address<'_> {
    pub fn parse(url: &str) -> Option<Address<'_>> {
        let (scheme, rest) = url.split('#').next()?.split_once("://")?;
        let secure = scheme.eq_ignore_ascii_case("https");
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let authority = authority.rsplit('@').next()?;
        let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.contains(']')) {
            Some((host, port)) if !port.is_empty() => (host, port.parse().ok()?),
            _ => (authority.trim_end_matches(':'), if secure { 443 } else { 80 }),
        };
        let address = Address { secure, host: host.trim_matches(['[', ']']), port, path };
        (secure || scheme.eq_ignore_ascii_case("http")).then_some(address)
    }

    pub fn scheme(&self) -> &'static str {
        if self.secure { "https" } else { "http" }
    }

    /// Returns the URL without the path.
    pub fn url(&self) -> String {
        match self.host.contains(':') {
            true => format!("{}://[{}]:{}", self.scheme(), self.host, self.port),
            false => format!("{}://{}:{}", self.scheme(), self.host, self.port),
        }
    }
}
