use expect_test::expect;

use super::*;

/// Verifies a request with the header `lines` from `peer`, where 10.0.0.0/8 is trusted to set `header`. Returns the
/// client and the remaining headers.
fn verified(header: &str, peer: &str, lines: &[&str]) -> (String, String) {
    let trusted = TrustedProxies { ranges: vec!["10.0.0.0/8".parse().unwrap()], header: header.to_owned() };
    let mut request = Request::default();
    let lines: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
    request.parse(format!("GET / HTTP/1.1\r\nhost: a\r\n{lines}\r\n").as_bytes()).unwrap();
    let client = verify(&trusted, &mut request, peer, "http");
    let fields = request.fields.iter().skip(1);
    let text = String::from_utf8_lossy;
    let fields = fields.map(|field| format!("{}: {}\n", text(field.text), text(field.value)));
    (format!("{} {}", client.address, client.scheme), fields.collect())
}

#[test]
fn client_is_the_last_untrusted_address() {
    let cases: [(&[&str], &str); 12] = [
        (&[], "10.0.0.1 http"),
        (&["X-Forwarded-For: 192.0.2.1", "X-Forwarded-Proto: HTTPS"], "192.0.2.1 https"),
        (&["X-Forwarded-For: 192.0.2.66, 192.0.2.1, 10.0.0.2"], "192.0.2.1 http"),
        (&["X-Forwarded-For: 10.0.0.66", "X-Forwarded-For: 192.0.2.1"], "192.0.2.1 http"),
        (&["X-Forwarded-For: 10.0.0.3, 10.0.0.2"], "10.0.0.3 http"),
        (&["X-Forwarded-For: 192.0.2.66, unknown, 10.0.0.2"], "10.0.0.2 http"),
        (&["X-Forwarded-For: 192.0.2.1:4711"], "192.0.2.1 http"),
        (&["X-Forwarded-For: [2001:DB8::1]:4711, ::ffff:10.0.0.2"], "2001:db8::1 http"),
        (&["X-Forwarded-For: 192.0.2.1", "X-Forwarded-Proto: https, http"], "192.0.2.1 http"),
        (&["X-Forwarded-For: 192.0.2.1, 10.0.0.2", "X-Forwarded-Proto: wss, http"], "192.0.2.1 https"),
        (&["X-Forwarded-Proto: gopher"], "10.0.0.1 http"),
        (&["Forwarded: for=192.0.2.66;proto=https", "X-Real-IP: 192.0.2.66"], "10.0.0.1 http"),
    ];
    for (lines, want) in cases {
        assert_eq!(verified("x-forwarded-for", "10.0.0.1", lines).0, want, "{lines:?}");
    }
}

const CLAIMS: [&str; 10] = [
    "X-Forwarded-For: 192.0.2.66, 192.0.2.1",
    "X-Forwarded-Proto: https",
    "X-Forwarded-Host: shop.example",
    "X-Forwarded-Port: 443",
    "X_Forwarded_Port: 66",
    "Forwarded: for=\"192.0.2.66, For=\"[2001:db8::1]:4711\";proto=https;host=b.example, for=10.0.0.2",
    "X-Real-IP: 192.0.2.66",
    "X_Real_IP: 192.0.2.66",
    "CF-Connecting-IP: 192.0.2.2",
    "Accept: */*",
];

#[test]
fn claims_of_an_untrusted_peer_are_removed() {
    let (client, headers) = verified("cf-connecting-ip", "192.0.2.9", &CLAIMS);
    assert_eq!(client, "192.0.2.9 http");
    assert_eq!(headers, "Accept: */*\nx-forwarded-proto: http\nx-real-ip: 192.0.2.9\n");
}

#[test]
fn all_headers_follow_the_configured_one() {
    expect![[r#"
        X-Forwarded-Port: 443
        CF-Connecting-IP: 192.0.2.2
        Accept: */*
        x-forwarded-for: 192.0.2.1
        x-forwarded-proto: https
        x-real-ip: 192.0.2.1
        x-forwarded-host: shop.example
        forwarded: for=192.0.2.1;proto=https;host="shop.example"
    "#]]
    .assert_eq(&verified("x-forwarded-for", "10.0.0.1", &CLAIMS).1);
    expect![[r#"
        X-Forwarded-Port: 443
        CF-Connecting-IP: 192.0.2.2
        Accept: */*
        x-forwarded-for: 2001:db8::1, 10.0.0.2
        x-forwarded-proto: https
        x-real-ip: 2001:db8::1
        x-forwarded-host: b.example
        forwarded: for="[2001:db8::1]";proto=https;host="b.example"
    "#]]
    .assert_eq(&verified("forwarded", "10.0.0.1", &CLAIMS).1);
    assert_eq!(verified("cf-connecting-ip", "10.0.0.1", &CLAIMS).0, "192.0.2.2 https");
}
