use expect_test::{Expect, expect};
use proptest::prelude::*;

use super::*;

const BOTH: [Format; 2] = [Format::Traefik, Format::Fabio];

/// Reads each line as the tags of one instance, separated by semicolons. `R.`, `S.` and `M.` abbreviate Traefik's keys.
fn check(instances: &[&str], want: Expect) {
    let mut out = String::new();
    for line in instances {
        let full = line.replace("R.", "traefik.http.routers.").replace("S.", "traefik.http.services.");
        let tags: Vec<String> =
            full.replace("M.", "traefik.http.middlewares.").split(';').map(Into::into).collect();
        let read = Tags::read("web", &tags, &BOTH);
        let mut lines: Vec<String> = read.routes.values().map(describe).collect();
        lines.sort();
        lines.extend(read.rejected.iter().map(|tag| {
            format!("{} {}: {}", if tag.is_harmless { "ignored" } else { "rejected" }, tag.tag, tag.reason)
        }));
        lines.extend((read.server != Server::default()).then(|| format!("{:?}", read.server)));
        out += &format!("{line}\n");
        out.extend(lines.iter().map(|line| format!("    {line}\n")));
    }
    want.assert_eq(&out);
}

fn describe(route: &Declaration) -> String {
    let Options { problem, share, rewrite, redirect, policies, allow, deny, .. } = &route.options;
    let request = format!("{}/x", route.when.path);
    let parts = [
        Some(route.when.to_string()),
        problem.as_ref().map(|why| format!("503: {why}")),
        redirect.as_ref().map(|to| format!("{} {}", to.status.as_u16(), to.location("http", "h", &request))),
        rewrite.target(&request).map(|to| format!("{request} becomes {to}")),
        rewrite.host.as_ref().map(|host| format!("host {host}")),
        (*share > 0).then(|| format!("share {share}")),
        (!policies.is_empty()).then(|| format!("policies {policies:?}")),
        (!(allow.is_empty() && deny.is_empty())).then(|| format!("allow {allow:?} deny {deny:?}")),
        route.options.strategy.map(|strategy| strategy.0.to_owned()),
        route.options.compression.as_ref().map(ToString::to_string),
        route.options.rate.as_ref().map(|rate| format!("{} in {:?}", rate.requests, rate.per)),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

#[test]
fn traefik_rules_become_hosts_and_paths() {
    check(
        &[
            "traefik.enable=true;R.a.rule=Host(`A.com.`);R.a.entrypoints=web;other",
            "R.a.rule=Host(`a.com`) || Host(`b.com`) && Path(`/x/`)",
            "R.a.Rule = (host(\"a.com\", `b.com`))&&(PathPrefix(`/x/`)||PathPrefix(`/`))",
            "R.a.rule=Host(`a.com`);R.a.tls.certresolver=le;R.b.rule=PathPrefix(`/x`);R.b.tls=false",
            "traefik.enable=false;R.a.rule=Host(`a.com`)",
            "traefik.enable=true",
            "traefik.enable=yes;R.a.rule=Host(`a.com`)",
            "R.a.rule=Host(a.com);R.b.rule=Host(`b.com`",
            "R.a.rule=Host(`a.com`) && Method(`GET`);R.b.rule=!Path(`/`);R.c.rule=Host(`c.com`)",
            "R.a.rule=Host(`a.com`) && Host(`b.com`);R.b.rule=Path(`/{id}`);R.c.tls=true",
            "R.a.rule=Host(`a.com`) Path(`/`);traefik.tcp.routers.db.rule=HostSNI(`*`)",
        ],
        expect![[r#"
            traefik.enable=true;R.a.rule=Host(`A.com.`);R.a.entrypoints=web;other
                a.com/
            R.a.rule=Host(`a.com`) || Host(`b.com`) && Path(`/x/`)
                a.com/
                b.com=/x/
            R.a.Rule = (host("a.com", `b.com`))&&(PathPrefix(`/x/`)||PathPrefix(`/`))
                a.com/
                a.com/x
                b.com/
                b.com/x
            R.a.rule=Host(`a.com`);R.a.tls.certresolver=le;R.b.rule=PathPrefix(`/x`);R.b.tls=false
                /x
                https://a.com/
            traefik.enable=false;R.a.rule=Host(`a.com`)
            traefik.enable=true
                ignored traefik.enable=true: there is no default rule; add traefik.http.routers.NAME.rule
            traefik.enable=yes;R.a.rule=Host(`a.com`)
                rejected traefik.enable=yes: traefik.enable must be true or false
            R.a.rule=Host(a.com);R.b.rule=Host(`b.com`
                rejected traefik.http.routers.a.rule=Host(a.com): expected text between backticks at "a.com)"
                rejected traefik.http.routers.b.rule=Host(`b.com`: expected a closing parenthesis at the end of the rule
            R.a.rule=Host(`a.com`) && Method(`GET`);R.b.rule=!Path(`/`);R.c.rule=Host(`c.com`)
                c.com/
                rejected traefik.http.routers.a.rule=Host(`a.com`) && Method(`GET`): Method is not supported; use Host, Path and PathPrefix, or store a route
                rejected traefik.http.routers.b.rule=!Path(`/`): ! is not supported; to exclude requests, give them a more specific route
            R.a.rule=Host(`a.com`) && Host(`b.com`);R.b.rule=Path(`/{id}`);R.c.tls=true
                rejected traefik.http.routers.a.rule=Host(`a.com`) && Host(`b.com`): no request has two hosts; join them with || instead of &&
                rejected traefik.http.routers.b.rule=Path(`/{id}`): path "/{id}": patterns are not supported; store a route with a regex instead
                rejected traefik.http.routers.c.tls=true: the router has no rule; add traefik.http.routers.c.rule
            R.a.rule=Host(`a.com`) Path(`/`);traefik.tcp.routers.db.rule=HostSNI(`*`)
                rejected traefik.tcp.routers.db.rule: only HTTP routers are supported
                rejected traefik.http.routers.a.rule=Host(`a.com`) Path(`/`): expected && or || at "Path(`/`)"
        "#]],
    );
}

#[test]
fn traefik_options_are_honoured_or_give_503() {
    check(
        &[
            "R.a.rule=PathPrefix(`/a/b`);R.a.middlewares=s@consulcatalog, sso@file;M.s.stripprefix.prefixes=/z,/a",
            "R.a.rule=Host(`a.com`);R.a.middlewares=s;M.s.stripprefix.prefixes=/api/,/api/v1",
            "R.a.rule=PathPrefix(`/api`);R.a.middlewares=s;M.s.stripprefix.prefixes=/ap",
            "R.a.rule=Host(`a.com`);R.a.middlewares=auth;M.auth.basicauth.users=ann:secret",
            "R.a.rule=Host(`a.com`);S.a.loadbalancer.server.port=81;S.a.loadbalancer.server.scheme=h2c",
            "R.a.rule=Host(`a.com`);R.a.service=web;R.b.rule=Host(`b.com`);S.b.loadbalancer.server.port=81",
            "R.a.rule=Host(`a.com`);R.a.service=api@internal;R.b.rule=Host(`b.com`);R.b.priority=1",
            "R.a.rule=Host(`a.com`);R.a.tls.options=mtls@file",
            "R.a.rule=Host(`a.com`);S.a.loadbalancer.sticky.cookie=true",
            "R.a.rule=Host(`a.com`);traefik.http.router.a.middlewares=auth",
            "R.a.rule=Host(`a.com`);R.a.middlewares=auth;R.a.middlewares=",
        ],
        expect![[r#"
            R.a.rule=PathPrefix(`/a/b`);R.a.middlewares=s@consulcatalog, sso@file;M.s.stripprefix.prefixes=/z,/a
                /a/b, /a/b/x becomes /b/x, policies ["sso"]
            R.a.rule=Host(`a.com`);R.a.middlewares=s;M.s.stripprefix.prefixes=/api/,/api/v1
                a.com/
                a.com/api, /api/x becomes /x
            R.a.rule=PathPrefix(`/api`);R.a.middlewares=s;M.s.stripprefix.prefixes=/ap
                /api, 503: stripprefix /ap ends inside a segment of /api; remove whole segments
            R.a.rule=Host(`a.com`);R.a.middlewares=auth;M.auth.basicauth.users=ann:secret
                a.com/, policies ["auth"]
                ignored traefik.http.middlewares.auth.basicauth.users: it is not supported; routers use the balancer's policy "auth" instead
            R.a.rule=Host(`a.com`);S.a.loadbalancer.server.port=81;S.a.loadbalancer.server.scheme=h2c
                a.com/
                Server { port: Some(81), is_tls: Some(false), is_h2: true }
            R.a.rule=Host(`a.com`);R.a.service=web;R.b.rule=Host(`b.com`);S.b.loadbalancer.server.port=81
                a.com/
                b.com/, 503: another route of the instance has a different port or scheme; register one service for each
            R.a.rule=Host(`a.com`);R.a.service=api@internal;R.b.rule=Host(`b.com`);R.b.priority=1
                a.com/, 503: a router cannot send requests to "api@internal", only to its own instance
                b.com/
            R.a.rule=Host(`a.com`);R.a.tls.options=mtls@file
                https://a.com/, 503: traefik.http.routers.a.tls.options is not supported; remove it
            R.a.rule=Host(`a.com`);S.a.loadbalancer.sticky.cookie=true
                a.com/, sticky_sessions
            R.a.rule=Host(`a.com`);traefik.http.router.a.middlewares=auth
                a.com/, 503: the tag traefik.http.router.a.middlewares is unknown; correct or remove it
                rejected traefik.http.router.a.middlewares: unknown tag; correct or remove it
            R.a.rule=Host(`a.com`);R.a.middlewares=auth;R.a.middlewares=
                a.com/, 503: traefik.http.routers.a.middlewares has two values; remove one
        "#]],
    );
}

#[test]
fn traefik_tuning_is_translated_and_lifts_no_restriction() {
    check(
        &[
            "R.a.rule=Host(`a`);R.a.middlewares=c;M.c.chain.middlewares=z,r;M.z.compress=true;M.r.ratelimit.average=5",
            "R.a.rule=Path(`/a`);R.a.middlewares=s,p;M.s.stripprefix.prefixes=/a;M.p.addprefix.prefix=/b",
            "R.a.rule=Host(`a`);R.a.middlewares=c;M.c.chain.middlewares=c",
            "R.a.rule=Host(`a`);R.a.middlewares=h;M.h.headers.allowedHosts=b",
            "R.a.rule=Host(`a`);R.a.middlewares=s,sso;M.s.redirectscheme.scheme=https",
            "R.a.rule=Host(`a`);R.a.middlewares=s;M.s.redirectscheme.scheme=https;R.b.rule=Host(`a`)&&Path(`/b`);R.b.tls",
            "R.a.rule=Host(`a`);R.a.middlewares=sso;R.a.priority=99;R.b.rule=Host(`a`)&&Path(`/b`)",
            "R.a.rule=Host(`a`);R.a.middlewares=sso;R.a.priority=1;R.b.rule=Host(`a`)&&Path(`/b`)",
        ],
        expect![[r#"
            R.a.rule=Host(`a`);R.a.middlewares=c;M.c.chain.middlewares=z,r;M.z.compress=true;M.r.ratelimit.average=5
                a/, zstd or gzip from 1024 bytes, 5 in 1s
            R.a.rule=Path(`/a`);R.a.middlewares=s,p;M.s.stripprefix.prefixes=/a;M.p.addprefix.prefix=/b
                =/a, /a/x becomes /b/x
            R.a.rule=Host(`a`);R.a.middlewares=c;M.c.chain.middlewares=c
                a/, policies ["c"]
                ignored traefik.http.middlewares.c.chain.middlewares: it is not supported; routers use the balancer's policy "c" instead
            R.a.rule=Host(`a`);R.a.middlewares=h;M.h.headers.allowedHosts=b
                a/, policies ["h"]
                ignored traefik.http.middlewares.h.headers.allowedHosts: it is not supported; routers use the balancer's policy "h" instead
            R.a.rule=Host(`a`);R.a.middlewares=s,sso;M.s.redirectscheme.scheme=https
                a/, policies ["sso"]
                http://a/, 307 https://h/x
            R.a.rule=Host(`a`);R.a.middlewares=s;M.s.redirectscheme.scheme=https;R.b.rule=Host(`a`)&&Path(`/b`);R.b.tls
                http://a/, 307 https://h/x
                https://a=/b
            R.a.rule=Host(`a`);R.a.middlewares=sso;R.a.priority=99;R.b.rule=Host(`a`)&&Path(`/b`)
                a/, policies ["sso"]
                a=/b, 503: traefik.http.routers.a.rule=Host(`a`) restricts access and has a higher priority; give both routers the same middlewares
            R.a.rule=Host(`a`);R.a.middlewares=sso;R.a.priority=1;R.b.rule=Host(`a`)&&Path(`/b`)
                a/, policies ["sso"]
                a=/b
        "#]],
    );
}

#[test]
fn fabio_options_are_honoured_or_give_503() {
    check(
        &[
            "urlprefix-A.com/;urlprefix-/x/;urlprefix-*.b.com/y weight=0.25",
            "urlprefix-/a/b strip=/a prepend=/c host=in.ternal proto=https",
            "urlprefix-a.com:80/ redirect=301,https://$host$path;urlprefix-a.com:443/ proto=grpc",
            "urlprefix-/a strip=/a redirect=308,https://b.com/n/$path;urlprefix-/b redirect=302,http://b.com",
            "urlprefix-/a allow=ip:10.0.0.0/8,ip:::1 deny=ip:10.9.0.1 auth=office",
            "urlprefix-/a tlsskipverify=true;urlprefix-/b stirp=/b;urlprefix-/c strip=/d;urlprefix-/d allow=10.0.0.1",
            "urlprefix-/a weight=2;urlprefix-/b redirect=200,https://b.com;urlprefix-/c host=dst",
            "urlprefix-:3306 proto=tcp;urlprefix-a.com;urlprefix-a.com:81/;urlprefix-/a*",
        ],
        expect![[r#"
            urlprefix-A.com/;urlprefix-/x/;urlprefix-*.b.com/y weight=0.25
                *.b.com/y, share 250000
                /x
                a.com/
            urlprefix-/a/b strip=/a prepend=/c host=in.ternal proto=https
                /a/b, /a/b/x becomes /c/b/x, host in.ternal
                Server { port: None, is_tls: Some(true), is_h2: false }
            urlprefix-a.com:80/ redirect=301,https://$host$path;urlprefix-a.com:443/ proto=grpc
                http://a.com/, 301 https://h/x
                https://a.com/
                Server { port: None, is_tls: Some(false), is_h2: true }
            urlprefix-/a strip=/a redirect=308,https://b.com/n/$path;urlprefix-/b redirect=302,http://b.com
                /a, 308 https://b.com/n/x, /a/x becomes /x
                /b, 302 http://b.com/
            urlprefix-/a allow=ip:10.0.0.0/8,ip:::1 deny=ip:10.9.0.1 auth=office
                /a, policies ["office"], allow [10.0.0.0/8, ::1/128] deny [10.9.0.1/32]
            urlprefix-/a tlsskipverify=true;urlprefix-/b stirp=/b;urlprefix-/c strip=/d;urlprefix-/d allow=10.0.0.1
                /a, 503: tlsskipverify is refused; name the instance's CA in the balancer's upstreamTls
                /b, 503: the option "stirp" is not supported; correct or remove it
                /c, 503: strip=/d must be the route's path, or its first segments
                /d, 503: "10.0.0.1" is not an address range; write one like ip:10.0.0.0/8
            urlprefix-/a weight=2;urlprefix-/b redirect=200,https://b.com;urlprefix-/c host=dst
                /a, 503: weight must be from 0 to 1, not "2"
                /b, 503: redirect=200,https://b.com is not valid; write one like redirect=301,https://example.com$path
                /c, 503: host=dst is not supported; write the name to send
            urlprefix-:3306 proto=tcp;urlprefix-a.com;urlprefix-a.com:81/;urlprefix-/a*
                rejected urlprefix-:3306 proto=tcp: only HTTP routes are supported
                rejected urlprefix-a.com: the path is missing; write urlprefix-HOST/ or urlprefix-/PATH
                rejected urlprefix-a.com:81/: host "a.com:81": a host cannot have a port, because ports are ignored in matching
                rejected urlprefix-/a*: path "/a*": patterns are not supported; store a route with a regex instead
        "#]],
    );
}

#[test]
fn restricted_path_is_not_reached_through_another_route() {
    check(
        &[
            "R.a.rule=Host(`a.com`);R.b.rule=!Path(`/`);R.b.middlewares=sso",
            "R.a.rule=Host(`a.com`);R.b.rule=!Path(`/`);R.b.middlewares=s;M.s.stripprefix.prefixes=/b",
            "urlprefix-/;urlprefix-/b* auth=sso",
            "R.a.rule=Host(`a.com`);R.b.rule=PathPrefix(`/b`);R.b.middlewares=sso",
        ],
        expect![[r#"
            R.a.rule=Host(`a.com`);R.b.rule=!Path(`/`);R.b.middlewares=sso
                a.com/, 503: traefik.http.routers.b.middlewares=sso restricts access but gives no route; correct or remove it
                rejected traefik.http.routers.b.rule=!Path(`/`): ! is not supported; to exclude requests, give them a more specific route
            R.a.rule=Host(`a.com`);R.b.rule=!Path(`/`);R.b.middlewares=s;M.s.stripprefix.prefixes=/b
                a.com/
                rejected traefik.http.routers.b.rule=!Path(`/`): ! is not supported; to exclude requests, give them a more specific route
            urlprefix-/;urlprefix-/b* auth=sso
                /, 503: urlprefix-/b* auth=sso restricts access but gives no route; correct or remove it
                rejected urlprefix-/b* auth=sso: path "/b*": patterns are not supported; store a route with a regex instead
            R.a.rule=Host(`a.com`);R.b.rule=PathPrefix(`/b`);R.b.middlewares=sso
                /b, policies ["sso"]
                a.com/
                a.com/b, policies ["sso"]
        "#]],
    );
}

#[test]
fn only_the_chosen_formats_are_read() {
    let tags = ["urlprefix-/a".to_owned(), "traefik.http.routers.b.rule=Path(`/b`)".to_owned()];
    let paths = |formats| {
        Vec::from_iter(Tags::read("web", &tags, formats).routes.into_values().map(|of| of.when.path))
    };
    assert_eq!(paths(&BOTH[..1]), ["/b"]);
    assert_eq!(paths(&BOTH[1..]), ["/a"]);
}

#[test]
fn large_rules_are_rejected() {
    let nested = format!("{}Host(`a`){}", "(".repeat(5000), ")".repeat(5000));
    assert!(rule::parse(&nested).unwrap_err().contains("nested"));
    let product = ["(Host(`a`) || Host(`a`))"; 40].join(" && ");
    assert!(rule::parse(&product).unwrap_err().contains("combinations"));
}

proptest! {
    #[test]
    fn every_tag_gives_a_route_or_a_reason(
        start in prop::sample::select(vec!["urlprefix-", "traefik.http.routers.a.rule=", "traefik."]),
        pieces in prop::collection::vec(prop::sample::select(vec![
            "Host(", "Path(", "`", ")", "(", "&&", "||", "a.com", "/", "é", " ", "=", ",", ".", "strip", "redirect", ":",
        ]), 0..12),
    ) {
        let read = Tags::read("web", &[format!("{start}{}", pieces.concat())], &BOTH);
        prop_assert!(!read.routes.is_empty() || !read.rejected.is_empty());
    }
}
