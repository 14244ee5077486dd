//! The hosts that a grant applies to.

use std::fmt;

use compact_str::CompactString;

/// The longest DNS name.
const HOST_BYTES_MAX: usize = 253;

/// A set of host names, which are in lower case and have no trailing dot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HostScope {
    /// Every host.
    All,
    /// One host.
    Exact(CompactString),
    /// All names below a domain, at any depth, but not the domain itself. It is written `*.example.com`.
    Below(CompactString),
}

impl HostScope {
    /// Reads a host or wildcard that is in its canonical form. `None` stands for every host.
    pub fn of(host: Option<&str>) -> HostScope {
        match host.map(|host| host.strip_prefix("*.").ok_or(host)) {
            None => HostScope::All,
            Some(Ok(domain)) => HostScope::Below(domain.into()),
            Some(Err(name)) => HostScope::Exact(name.into()),
        }
    }

    /// Reads the text after `route:`. Returns `None` unless it is `*`, a host or a wildcard.
    pub(super) fn parse(text: &str) -> Option<HostScope> {
        let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let is_label = |label: &str| {
            !label.is_empty()
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let is_name = host.strip_prefix("*.").unwrap_or(&host).split('.').all(is_label);
        match text {
            "*" => Some(HostScope::All),
            _ => (is_name && host.len() <= HOST_BYTES_MAX).then(|| HostScope::of(Some(&host))),
        }
    }

    /// Returns whether every host of `other` is in this scope.
    pub fn covers(&self, other: &HostScope) -> bool {
        match (self, other) {
            _ if self == other => true,
            (HostScope::All, _) => true,
            (HostScope::Below(domain), HostScope::Exact(name) | HostScope::Below(name)) => {
                name.strip_suffix(domain.as_str()).is_some_and(|rest| rest.ends_with('.'))
            }
            _ => false,
        }
    }
}

impl fmt::Display for HostScope {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostScope::All => out.write_str("*"),
            HostScope::Exact(name) => out.write_str(name),
            HostScope::Below(domain) => write!(out, "*.{domain}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Grant, Grants, Role, ServiceName};

    fn grants(text: &str) -> Grants {
        Grants::parse(text.split(' ')).unwrap()
    }

    #[test]
    fn host_grants_are_read_in_their_canonical_form() {
        for (text, shown) in [
            ("route", "route"),
            ("route:*", "route"),
            ("route:Shop.Example.COM.", "route:shop.example.com"),
            ("route:*.example.com", "route:*.example.com"),
            ("certificates", "certificates"),
            ("deploy:shop-*", "deploy:shop-*"),
        ] {
            assert_eq!(grants(text).to_strings(), [shown]);
        }
        for text in
            ["route:", "route:shop*", "route:a.com/x", "route:a.com:80", "route:*.", "certificates:web"]
        {
            assert!(text.parse::<Grant>().is_err(), "{text}");
        }
    }

    #[test]
    fn routes_need_a_grant_for_their_host() {
        for (held, host, allowed) in [
            ("route:a.com", Some("a.com"), true),
            ("route:a.com", Some("x.a.com"), false),
            ("route:a.com", Some("*.a.com"), false),
            ("route:*.a.com", Some("x.y.a.com"), true),
            ("route:*.a.com", Some("*.a.com"), true),
            ("route:*.a.com", Some("*.y.a.com"), true),
            ("route:*.a.com", Some("a.com"), false),
            ("route:*.a.com", Some("xa.com"), false),
            ("route:*.a.com", Some("*.com"), false),
            ("route:*.a.com", None, false),
            ("route", None, true),
            ("admin", None, true),
            ("admin:a.com admin:a* operate certificates", Some("a.com"), false),
        ] {
            assert_eq!(grants(held).allows_route(host), allowed, "{held} for {host:?}");
        }
    }

    #[test]
    fn host_grants_allow_nothing_for_services() {
        let held = grants("route route:web certificates");
        assert!(!held.allows(Role::Read, &ServiceName::new("web").unwrap()) && !held.allows_any(Role::Read));
        assert!(held.allows_certificates() && !grants("admin:web route").allows_certificates());
    }

    #[test]
    fn holder_covers_only_narrower_grants() {
        for (held, wanted, covered) in [
            ("register:shop-*", "register:shop-a", true),
            ("register:shop-*", "read:shop-a*", true),
            ("register:shop-*", "register:shop*", false),
            ("register:shop", "register:shop*", false),
            ("register:shop-*", "register", false),
            ("operate", "deploy:web", false),
            ("admin:web", "deploy:web", true),
        ] {
            assert_eq!(grants(held).covers(&wanted.parse().unwrap()), covered, "{held} for {wanted}");
        }
    }
}
