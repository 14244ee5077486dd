//! Tests of reading `flux.yaml`. The system tests apply it.

use std::path::PathBuf;

use clap::{FromArgMatches, Subcommand};
use flux_session::CliError;

use super::file::SiteFile;
use super::service::install_words;
use super::source::Source;
use crate::Command;

const SITE: &str = "\
context: production
services:
  report: { release-of: web, port: none, uses: db, command: ['/srv/web/{version}/report'] }
  web:
    upload: build
    route: shop.example.com
    uses: db
    copies: 2
    min-ready: 1
    env: { MODE: live, URL: 'postgres://${DB_HOST}/shop' }
    command: /srv/web/{version}/server --port $PORT
  db:
    on: c
    image: 'postgres:{version}'
    version: 18.10
    internal: true
    tcp-port: 5432
    engine-flags: [--volume, /data]
    command: [-c, fsync=on]
";

fn parser(words: &[String]) -> Result<Option<Command>, clap::Error> {
    let program = Command::augment_subcommands(clap::Command::new("registryctl").no_binary_name(true));
    Command::from_arg_matches(&program.try_get_matches_from(words)?).map(Some)
}

fn read(texts: &[&str]) -> Result<SiteFile, String> {
    let names = ["site/flux.yaml", "staging.yaml"].map(PathBuf::from);
    let source = Source::parse(names.into_iter().zip(texts.iter().map(ToString::to_string)).collect());
    source.and_then(|source| SiteFile::of(source, parser)).map_err(|error: CliError| error.explain(&[]).1)
}

/// Returns a line for each service, with all that the file says about it.
fn summary(texts: &[&str]) -> Vec<String> {
    let file = read(texts).expect("the file is valid");
    let line = |service: &super::service::Service| {
        let mut flags = service.flags.clone();
        flags.sort();
        let sent = service.variables(&file.source).ok().expect("they are valid").unwrap_or_default();
        let words = [
            install_words(&service.name, &flags, &service.command()),
            service.on.iter().map(|host| format!("on={host}")).collect(),
            service.version.iter().map(|version| format!("version={version}")).collect(),
            service.upload.iter().map(|path| format!("upload={}", path.display())).collect(),
            service.declared.routes.iter().map(|route| format!("route={}", route.name())).collect(),
            sent.variables
                .iter()
                .map(|it| format!("{}={}/{}", it.name, it.value, it.references.len()))
                .collect(),
        ];
        words.concat().join(" ")
    };
    file.services.iter().map(line).collect()
}

#[test]
fn keys_become_flags_and_services_follow_those_that_they_need() {
    assert_eq!(
        summary(&[SITE]),
        [
            "install db --image postgres:{version} --internal --tcp-port 5432 -- --volume /data -- -c fsync=on on=c version=18.10",
            "install web --copies 2 --uses db -- /srv/web/{version}/server --port $PORT on=all upload=site/build \
             route=shop.example.com/ MODE=live/0 URL=postgres://${DB_HOST}/shop/1",
            "install report --port none --uses db -- /srv/web/{version}/report on=all",
        ]
    );
}

#[test]
fn ordinary_variations_give_the_same_site() {
    let variations = [
        SITE.replace('\n', "\r\n"),
        SITE.replace('\n', "  \n\n"),
        format!("---\n# A comment.\n{}", SITE.trim_end()),
        SITE.replace("copies: 2", "copies: '2'  # Two."),
        SITE.replace("version: 18.10", "version: \"18.10\""),
        SITE.replace("internal: true", "internal: Yes\n    overlap: no"),
        SITE.replace("    uses: db", "    uses:\n      - db"),
        SITE.replace("on: c", "'on': [c]"),
        SITE.replace(
            "{ MODE: live, URL: 'postgres://${DB_HOST}/shop' }",
            "['MODE=live', 'URL=postgres://${DB_HOST}/shop']",
        ),
        SITE.replace("services:", "x-shared: &shared { uses: db }\nservices:")
            .replace("    uses: db", "    <<: *shared"),
    ];
    for text in variations {
        assert_eq!(summary(&[&text]), summary(&[SITE]), "{text}");
    }
}

#[test]
fn second_file_overrides_and_removes_keys() {
    let staging = "context: staging\nservices:\n  report:\n  web: { route: staging.example.com, copies: ~, env: { MODE: test } }\n";
    assert_eq!(read(&[SITE, staging]).unwrap().context.as_deref(), Some("staging"));
    assert_eq!(
        summary(&[SITE, staging])[1..],
        ["install web --uses db -- /srv/web/{version}/server --port $PORT on=all upload=site/build \
          route=staging.example.com/ MODE=test/0 URL=postgres://${DB_HOST}/shop/1"]
    );
    let error = read(&[SITE, "services:\n  web:\n    copies: many\n"]).unwrap_err();
    assert!(error.starts_with("staging.yaml:3: web: invalid value 'many'"), "{error}");
}

#[test]
fn error_names_its_line_and_the_likely_key() {
    let cases = [
        ("copies: 2", "copeis: 2", ":8: web: unknown key \"copeis\"; did you mean copies?"),
        ("copies: 2", "replicas: 2", ":8: web: unknown key \"replicas\"; did you mean copies?"),
        ("copies: 2", "env_file: a", ":8: web: unknown key \"env_file\"; did you mean env-file?"),
        ("copies: 2", "copies: 99", ":8: web: invalid value '99'"),
        ("copies: 2", "copies:", ":8: services.web.copies has no value"),
        ("copies: 2", "copies: [1, 2]", ":8: services.web.copies takes one value"),
        ("copies: 2", "uses: db", ":8: "),
        ("copies: 2", "routes: [{match: {hots: a.example.com}}]", ":8: "),
        ("min-ready: 1", "min-ready: one", ":9: web: invalid value 'one'"),
        ("context:", "contxt:", ":1: unknown key \"contxt\"; did you mean context?"),
        ("route: shop.example.com", "route: shop example", ":6: web: invalid --route"),
        ("--port $PORT", "&& true", ":11: command has shell syntax"),
        (
            "release-of: web",
            "release-of: wbe",
            ":3: report: the file has no service \"wbe\"; did you mean web?",
        ),
        ("port: none,", "version: v1,", ":3: report: it takes the version and the files of web"),
        ("port: none,", "route: shop.example.com,", ":6: web: report has a route for"),
        ("    on: c\n", "", ":12: db: name the hosts of this service"),
        ("version: 18.10", "version: a/b", ":15: db: invalid version"),
        ("internal: true", "internal: maybe", ":16: internal: expected true or false"),
        ("services:", "x-services:", ":1: services is missing"),
    ];
    for (from, to, expected) in cases {
        let error = read(&[&SITE.replacen(from, to, 1)]).unwrap_err();
        assert!(error.starts_with(&format!("site/flux.yaml{expected}")), "{to}: {error}");
    }
}
