//! The JSON schema of `flux.yaml`. `registryctl apply` takes the keys of a service from it.

use std::fs;

use clap::{Arg, ArgAction};
use serde_json::{Map, Value, json};

use crate::docs::markdown::root;

const FILE: &str = "flux/ctl/host/flux.schema.json";

/// The flags that are not keys: they concern one run of a command or one host, or a deploy decides their setting.
const OMITTED: [&str; 12] = [
    "add",
    "allow-public",
    "allow-status-change",
    "dry-run",
    "host",
    "ignore-lost-balancers",
    "nat",
    "no-nat",
    "replace",
    "traffic",
    "unset-env",
    "wait",
];

fn scalar() -> Value {
    json!(["string", "number", "boolean", "null"])
}

fn several(description: &str) -> Value {
    json!({"description": description, "type": ["array", "string", "number", "null"], "items": {"type": scalar()}})
}

fn key(arg: &Arg) -> Value {
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    match arg.get_action() {
        ArgAction::SetTrue => json!({"description": help, "type": "boolean"}),
        ArgAction::Append => several(&help),
        _ => json!({"description": help, "type": scalar()}),
    }
}

fn schema() -> Value {
    let program = flux::cli::command();
    let set = program.find_subcommand("service").and_then(|service| service.find_subcommand("set"));
    let mut keys = Map::new();
    // A flag that both commands have gets the meaning of `install`.
    for command in [set, program.find_subcommand("install")] {
        for arg in command.expect("the command exists").get_arguments().filter(|arg| !arg.is_hide_set()) {
            keys.extend(
                arg.get_long().filter(|flag| !OMITTED.contains(flag)).map(|flag| (flag.to_owned(), key(arg))),
            );
        }
    }
    let one = |description: &str| json!({"description": description, "type": scalar()});
    let own = [
        ("on", several("The names of its hosts [default: all].")),
        ("upload", one("The directory with the files of a new version.")),
        (
            "version",
            one(
                "The version to run, unless `apply --version` gives another [default: the one that it runs].",
            ),
        ),
        (
            "release-of",
            one("The service whose version and files it takes, after that one has promoted them."),
        ),
        ("command", several("The program and its arguments. With an image, the container's command.")),
        ("engine-flags", several("Flags for `docker run` or `podman run`, such as --volume.")),
        (
            "env",
            several(
                "Variables for the program, as a block or as a list of NAME=VALUE. NAME alone takes its value from the environment of `apply`.",
            ),
        ),
        ("routes-file", one("A file with routes that have the keys of the route reference.")),
        (
            "routes",
            json!({"description": "Routes that have the keys of the route reference.", "type": ["array", "object", "null"]}),
        ),
    ];
    keys.extend(own.map(|(name, definition)| (name.to_owned(), definition)));
    for name in ["env", "meta"] {
        keys[name]["type"].as_array_mut().expect("it has several types").insert(0, "object".into());
    }
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "flux.yaml",
        "description": "A site for `registryctl apply`.",
        "type": "object",
        "additionalProperties": false,
        "patternProperties": {"^x-": {"description": "A place for YAML anchors."}},
        "properties": {
            "context": {"description": "The context of the cluster, as `registryctl contexts` lists it.", "type": "string"},
            "balancers": {"description": "The keys of balancer.yaml that are equal on all hosts.", "type": ["object", "null"]},
            "services": {"type": "object", "additionalProperties": {"$ref": "#/$defs/service"}},
        },
        "$defs": {"service": {"type": ["object", "null"], "additionalProperties": false, "properties": keys}},
    })
}

#[test]
fn site_schema_is_current() {
    let mut schema = schema();
    schema.sort_all_objects();
    let (path, text) = (root().join(FILE), format!("{schema:#}\n"));
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &text).expect("the file is writable");
    }
    let stored = fs::read_to_string(path).expect("the file is readable");
    assert!(stored == text, "{FILE} differs from the flags: run this test with UPDATE=1");
}
