//! Replaces a host's address in the text of its files.

use std::net::{IpAddr, SocketAddr};

use flux_commands::prometheus::METRICS_PORT;

use crate::config::record::{GRPC_PORT, PEER_PORT, REST_PORT};

/// Returns `text` with `new` in place of `old`. In YAML, a value that would start with a bracket gets quotes.
/// `consul_port` is the one that `init` or `join` has set up.
pub(super) fn moved(text: &str, old: IpAddr, new: IpAddr, consul_port: Option<u16>, is_yaml: bool) -> String {
    let is_part = |c: char| c.is_alphanumeric() || c == '.' || c == '-' || (c == ':' && old.is_ipv6());
    let (mut result, mut done) = (String::new(), 0);
    for (at, found) in text.match_indices(&old.to_string()) {
        let (mut before, mut after) = (&text[..at], &text[at + found.len()..]);
        let is_url = before.trim_end_matches('[').ends_with("//");
        let is_network = after.starts_with('/') && !is_url;
        if at < done || before.ends_with(is_part) || after.starts_with(is_part) || is_network {
            continue;
        }
        if let (Some(left), Some(right)) = (before.strip_suffix('['), after.strip_prefix(']'))
            && (is_url || right.starts_with(':'))
        {
            (before, after) = (left, right);
        }
        let digits =
            after.strip_prefix(':').and_then(|rest| rest.split(|c: char| !c.is_ascii_digit()).next());
        let port = digits.and_then(|digits| digits.parse::<u16>().ok());
        let is_own = matches!(port, Some(REST_PORT | GRPC_PORT | PEER_PORT | METRICS_PORT))
            || (port.is_some() && port == consul_port);
        // What else listens on loopback must not become public.
        if old.is_loopback() && !is_own {
            continue;
        }
        let address = match port.zip(digits) {
            Some((port, digits)) => {
                after = &after[1 + digits.len()..];
                SocketAddr::new(new, port).to_string()
            }
            None if is_url && new.is_ipv6() => format!("[{new}]"),
            None => new.to_string(),
        };
        let quote =
            if is_yaml && address.starts_with('[') && before.ends_with([' ', '[']) { "\"" } else { "" };
        result.extend([&before[done..], quote, &address, quote]);
        done = text.len() - after.len();
    }
    result + &text[done..]
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_whole_address_moves() {
        let others = "10.0.0.33 110.0.0.3 10.0.0.3/24 10.0.0.3.example.com";
        for (old, new, text, expected) in [
            ("10.0.0.3", "10.0.0.7", others, others),
            ("10.0.0.3", "10.0.0.7", "a: [10.0.0.3] # 10.0.0.3:80", "a: [10.0.0.7] # 10.0.0.7:80"),
            ("10.0.0.3", "fd00::7", "a: 10.0.0.3:80", "a: \"[fd00::7]:80\""),
            ("10.0.0.3", "fd00::7", "a: http://10.0.0.3/1", "a: http://[fd00::7]/1"),
            (
                "fd00::3",
                "10.0.0.7",
                "'[fd00::3]:80' [fd00::3] fd00::3:1",
                "'10.0.0.7:80' [10.0.0.7] fd00::3:1",
            ),
            ("127.0.0.1", "10.0.0.7", "127.0.0.1:8060 127.0.0.1:8081", "127.0.0.1:8060 10.0.0.7:8081"),
        ] {
            let [old, new] = [old, new].map(|address| address.parse().expect("an address"));
            assert_eq!(super::moved(text, old, new, None, true), expected);
        }
    }
}
