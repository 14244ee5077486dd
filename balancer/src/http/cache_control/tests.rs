use super::*;

#[test]
fn no_header_lets_a_shared_cache_store_the_response() {
    const DATE: &str = "date: Sun, 06 Nov 1994 08:49:37 GMT";
    const EXPIRES: &str = "Expires: Sun, 06 Nov 1994 08:50:37 GMT";
    let cases: [(&[&str], &[&str]); 11] = [
        (&[], &["cache-control: private"]),
        (&["Cache-Control: Public, max-age=60, S-MaxAge=600"], &["cache-control: private, max-age=60"]),
        (
            &["cache-control: max-age=60", "etag: x", "Cache-Control: public,immutable"],
            &["etag: x", "cache-control: private, max-age=60, immutable"],
        ),
        (&["cache-control: no-store"], &["cache-control: private, no-store"]),
        (
            &["cache-control: private=\"a, b\", no-cache=\"c, public\""],
            &["cache-control: private, no-cache=\"c, public\""],
        ),
        (&["cache-control: a=\", public"], &["cache-control: private, a=\""]),
        (&[DATE, EXPIRES], &[DATE, "cache-control: private, max-age=60"]),
        (&[DATE, EXPIRES, "cache-control: max-age=5"], &[DATE, "cache-control: private, max-age=5"]),
        (&["expires: 0"], &["cache-control: private, max-age=0"]),
        (
            &[
                "CDN-Cache-Control: max-age=60",
                "Cloudflare-CDN-Cache-Control: max-age=60",
                "Edge-Control: cache-maxage=1h",
                "X-Accel-Expires: 60",
            ],
            &["cache-control: private"],
        ),
        (
            &["Surrogate-Control: max-age=60, content=\"ESI/1.0\""],
            &["cache-control: private", "surrogate-control: no-store, content=\"ESI/1.0\""],
        ),
    ];
    let head = |lines: &[&str]| [&["HTTP/1.1 200 OK"], lines, &[""]].concat().join("\r\n");
    for (before, after) in cases {
        let mut bytes = head(before).into_bytes();
        make_private(&mut bytes);
        assert_eq!(String::from_utf8(bytes).unwrap(), head(after));
    }
}
