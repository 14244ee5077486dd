//! Fabio's tags: `urlprefix-HOST/PATH` and its options.

use std::collections::BTreeMap;
use std::net::IpAddr;

use http::StatusCode;
use http::uri::Uri;
use ipnet::IpNet;

use super::Format::Fabio;
use super::{Declaration, Match, Options, Reader, Server, authority, host, prefix, segments};
use crate::path::is_below;
use crate::rewrite::{Redirect, RedirectPath};

pub const PREFIX: &str = "urlprefix-";

pub fn read(tag: &str, out: &mut Reader) {
    let mut words = tag[PREFIX.len()..].split_whitespace();
    match source(words.next().unwrap_or_default()) {
        Ok(when) => {
            let broken = |why| (Options { problem: Some(why), ..Options::default() }, Server::default());
            let (options, server) = options(&when, words).unwrap_or_else(broken);
            let tag = tag.to_owned();
            out.declare(Declaration { format: Fabio, tag, when, options, entry_points: Vec::new() }, server);
        }
        Err(why) => {
            out.reject(Fabio, tag, why);
            let restricts = |word: &str| ["auth=", "allow=", "deny="].iter().any(|key| word.starts_with(key));
            // A TCP route shares no request with the others.
            if words.any(restricts) && !tag[PREFIX.len()..].starts_with(':') {
                out.lost.get_or_insert_with(|| tag.to_owned());
            }
        }
    }
}

fn source(text: &str) -> Result<Match, String> {
    if text.starts_with(':') {
        return Err("only HTTP routes are supported".to_owned());
    }
    let slash = text.find('/').ok_or("the path is missing; write urlprefix-HOST/ or urlprefix-/PATH")?;
    let (name, path) = text.split_at(slash);
    let (name, scheme) = match name.rsplit_once(':') {
        Some((name, "80")) => (name, Some("http")),
        Some((name, "443")) => (name, Some("https")),
        // Fabio's default listener. Any other port may be one that only some clients reach.
        Some((name, "9999")) => (name, None),
        _ => (name, None),
    };
    let host = (!matches!(name, "" | "*")).then(|| host(name)).transpose()?;
    Ok(Match { host, path: prefix(path)?, is_exact: false, scheme })
}

fn options<'a>(when: &Match, words: impl Iterator<Item = &'a str>) -> Result<(Options, Server), String> {
    let mut given = BTreeMap::new();
    for (key, value) in words.map(|word| word.split_once('=').unwrap_or((word, ""))) {
        if given.insert(key, value).is_some() {
            return Err(format!("the option {key} appears twice; remove one"));
        }
    }
    let (mut options, mut server) = (Options::default(), Server::default());
    let (strip, prepend) = (given.remove("strip").map(prefix), given.remove("prepend").map(prefix));
    let (strip, prepend) = (strip.transpose()?.unwrap_or_default(), prepend.transpose()?.unwrap_or_default());
    if !is_below(&when.path, &strip) {
        return Err(format!("strip={strip} must be the route's path, or its first segments"));
    }
    if !(strip.is_empty() && prepend.is_empty()) {
        options.rewrite.prefix = Some((segments(&strip), prepend));
    }
    for (key, value) in given {
        match (key, value) {
            ("proto", "http") | ("tlsskipverify", "false") => {}
            ("proto", "https" | "grpc" | "grpcs") => {
                (server.is_tls, server.is_h2) = (Some(value != "grpc"), value != "https");
            }
            ("proto", _) => {
                return Err(format!("proto={value} is not supported; use http, https, grpc or grpcs"));
            }
            ("host", "dst") => return Err("host=dst is not supported; write the name to send".to_owned()),
            ("host", _) => options.rewrite.host = Some(authority(value)?),
            ("redirect", _) => options.redirect = Some(redirect(value, options.rewrite.prefix.clone())?),
            ("weight", _) => {
                let share = value.parse::<f64>().ok().filter(|share| (0.0..=1.0).contains(share));
                let share = share.ok_or_else(|| format!("weight must be from 0 to 1, not {value:?}"))?;
                options.share = (share * 1e6).round() as u32;
            }
            ("allow", _) => options.allow = ranges(value)?,
            ("deny", _) => options.deny = ranges(value)?,
            ("auth", _) => options.policies.push(value.to_owned()),
            ("tlsskipverify", _) => {
                return Err("tlsskipverify is refused; name the instance's CA in the balancer's upstreamTls"
                    .to_owned());
            }
            _ => return Err(format!("the option {key:?} is not supported; correct or remove it")),
        }
    }
    Ok((options, server))
}

/// Parses `STATUS,URL`, in which the host may be `$host` and the path may end in `$path`.
fn redirect(text: &str, replaced: Option<(usize, String)>) -> Result<Redirect, String> {
    let invalid =
        || format!("redirect={text} is not valid; write one like redirect=301,https://example.com$path");
    let (status, url) = text.split_once(',').ok_or_else(invalid)?;
    let status =
        status.parse::<StatusCode>().ok().filter(|code| matches!(code.as_u16(), 301..=303 | 307 | 308));
    let (url, keeps_path) = url.strip_suffix("$path").map_or((url, false), |url| (url, true));
    let (scheme, rest) =
        url.split_once("://").filter(|(of, _)| matches!(*of, "http" | "https")).ok_or_else(invalid)?;
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let path = if path.is_empty() { "/" } else { path };
    if path.contains('$') || !path.is_ascii() || path.parse::<Uri>().is_err() {
        return Err(invalid());
    }
    let (stripped, prepended) = replaced.unwrap_or_default();
    Ok(Redirect {
        status: status.ok_or_else(invalid)?,
        scheme: Some(scheme.to_owned()),
        host: (host != "$host").then(|| authority(host)).transpose()?,
        path: match keeps_path {
            true => RedirectPath::Prefix(stripped, format!("{}{prepended}", path.trim_end_matches('/'))),
            false => RedirectPath::Whole(path.to_owned()),
        },
    })
}

/// Parses `ip:10.0.0.0/8,ip:192.0.2.1`.
fn ranges(text: &str) -> Result<Vec<IpNet>, String> {
    let range = |item: &str| {
        let address = item.strip_prefix("ip:").unwrap_or_default();
        let range =
            address.parse::<IpNet>().or_else(|_| address.parse::<IpAddr>().map(IpNet::from).map_err(drop));
        range.map_err(|()| format!("{item:?} is not an address range; write one like ip:10.0.0.0/8"))
    };
    text.split(',').map(range).collect()
}
