//! Keeps the cookies of an internal service below its path prefix. All such services share one address, so a client would
//! otherwise send the cookies of one to the others.

use crate::message::FieldSink;

/// Adds `prefix` to the path of each cookie that `head` sets.
pub fn add_prefix(prefix: &str, request_path: &str, head: &mut impl FieldSink) {
    let cookies: Vec<Vec<u8>> =
        head.values("set-cookie").map(|it| with_prefix(prefix, request_path, it)).collect();
    if !cookies.is_empty() {
        head.remove_if(|name| name.eq_ignore_ascii_case(b"set-cookie"));
        cookies.iter().for_each(|cookie| head.add(b"set-cookie", cookie));
    }
}

fn with_prefix(prefix: &str, request_path: &str, cookie: &[u8]) -> Vec<u8> {
    let mut parts = cookie.split(|&byte| byte == b';');
    let (mut result, mut path) = (parts.next().unwrap_or_default().to_vec(), None);
    for attribute in parts {
        let mut halves = attribute.splitn(2, |&byte| byte == b'=').map(<[u8]>::trim_ascii);
        if halves.next().is_some_and(|name| name.eq_ignore_ascii_case(b"path")) {
            // The last one applies, and an invalid one stands for none (RFC 6265 §5.2.4).
            path = halves.next().filter(|path| path.starts_with(b"/"));
        } else {
            result.extend([b";", attribute].concat());
        }
    }
    // The default is the directory of the request, which has the prefix unless the request is for the prefix itself.
    if let Some(path) = path.or((request_path == prefix).then_some(b"/")) {
        result.extend([&b"; Path="[..], prefix.as_bytes(), if path == b"/" { b"" } else { path }].concat());
    }
    result
}

#[cfg(test)]
mod tests {
    #[test]
    fn cookie_stays_below_the_prefix() {
        for (request, cookie, expected) in [
            ("/pay/login", "a=1; Path=/; HttpOnly", "a=1; HttpOnly; Path=/pay"),
            ("/pay/login", "path=/;path = /api/", "path=/; Path=/pay/api/"),
            ("/pay/login", "a=1; Path=/pay", "a=1; Path=/pay/pay"),
            ("/pay/login", "a=1; Max-Age=0", "a=1; Max-Age=0"),
            ("/pay", "a=1; Path=/b; Path=", "a=1; Path=/pay"),
        ] {
            assert_eq!(
                super::with_prefix("/pay", request, cookie.as_bytes()),
                expected.as_bytes(),
                "{cookie}"
            );
        }
    }
}
