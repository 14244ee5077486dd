//! The layout of the help: the groups of commands in `registryctl --help`, and the groups of flags of `run` and `install`.

use clap::Command;
use flux_session::flags::GLOBAL_FLAGS;

pub(crate) const EXIT_CODES: &str = "\
Exit codes: 0 success, 1 other error, 2 invalid usage, 3 not found,
4 unavailable or timed out, 5 access denied, 6 conflict or refused,
7 deploy rolled back, 8 deploy waiting for promotion, 130 interrupted.";

/// Each heading, with the name and the summary of its commands. A summary has at most 65 characters, so that its line
/// fits in 80 columns.
const COMMAND_GROUPS: [(&str, &[(&str, &str)]); 6] = [
    (
        "Common commands",
        &[
            ("init", "Create a cluster on this host or on several, or add hosts"),
            ("apply", "Make the hosts match flux.yaml, and deploy a new version"),
            ("deploy", "Deploy a new version step by step, and roll it back if it fails"),
            ("rollback", "Undo the running deploy, or return to the previous version"),
            ("restart", "Replace the copies of a service, unless the new ones fail"),
            ("services", "List the services and their problems"),
            ("logs", "Print the output of a service"),
            ("doctor", "Check the cluster, and say how to fix each problem"),
        ],
    ),
    (
        "Services and routes",
        &[
            ("install", "Run a program or an image as a service of one host or of all"),
            ("deploys", "List the running and recent deploys"),
            ("promote", "Send all requests to the new version of a deploy now"),
            ("service", "Change the routes and settings of a service, or pause it"),
            ("job", "Run a scheduled job now, or list its runs"),
            ("routes", "List the routes"),
            ("certs", "List or renew the automatic HTTPS certificates"),
            ("describe", "Print the flux.yaml of the cluster, or one service's `install`"),
            ("exec", "Run a command with a service's user, directory and variables"),
            ("uninstall", "Stop a service and remove it from this host"),
            ("run", "Run a program as a service in the foreground, without systemd"),
            ("reload", "Replace the program of one `registryctl run` on this host"),
        ],
    ),
    (
        "Instances",
        &[
            ("instances", "List the registered instances"),
            ("get", "Show one instance"),
            ("watch", "Print the changes to a service's instances as they happen"),
            ("history", "Show who changed an instance, when and why"),
            ("register", "Register a server that runs without `install` or `run`"),
            ("deregister", "Remove an instance"),
            ("drain", "Let an instance finish its requests, and send it no new ones"),
            ("maintenance", "Send an instance no requests, even if it registers again"),
            ("up", "Send requests to an instance again"),
            ("set-status", "Set an instance to up, draining or maintenance"),
            ("wait", "Wait until every balancer sends requests to an instance"),
        ],
    ),
    (
        "Hosts",
        &[
            ("hosts", "List, drain and remove hosts, or set their addresses and ports"),
            ("invite", "Create an invitation for another host"),
            ("join", "Add this host to a cluster, with an invitation"),
            ("upgrade", "Switch this host to the installed package of flux"),
            ("backup", "Save this host's settings and the registry to an encrypted file"),
            ("recover", "Rebuild the registry after most of its nodes are lost"),
            ("reset", "Take this host out of the cluster, and delete its registry data"),
        ],
    ),
    (
        "Registry, keys and locks",
        &[
            ("cluster", "Show, add and remove the nodes of the registry"),
            ("balancers", "List the balancers, or remove one that is gone"),
            ("snapshot", "Save, inspect and restore the registry's data"),
            ("leases", "Expire the instances that the registry is holding back"),
            ("prometheus", "Write a Prometheus configuration for this cluster"),
            ("kv", "Read, write and watch keys"),
            ("lock", "Run a command while holding a lock"),
        ],
    ),
    (
        "Access",
        &[
            ("login", "Store the address and token of a cluster as a context"),
            ("logout", "Delete a context"),
            ("contexts", "List the stored contexts"),
            ("whoami", "Show the name and grants of the token in use"),
            ("token", "Create, list and revoke tokens"),
            ("tls", "Create a certificate authority, and issue certificates"),
        ],
    ),
];

/// A short form of the global flags. The help of each command describes them in full.
const GLOBAL_FLAGS_SUMMARY: &str = "  --endpoints URLS       The registry's nodes [env: REGISTRY_ENDPOINTS]
  --context NAME         A cluster that `login` has stored
  --token TOKEN          The token [env: REGISTRY_TOKEN], or --token-file FILE
  --ca-file FILE         The nodes' CA; --cert-file and --key-file are for mTLS
  -o, --output FORMAT    `table` or `json`
  --timeout DURATION     How long each call may take [default: 5s]
  --root DIR             Use the host's files below this directory

`registryctl COMMAND --help` explains a command. --version prints the version.";

/// Each heading in the help of `run` and `install`, with its flags. Some flags belong to `install` alone.
const FLAG_GROUPS: [(&str, &[&str]); 9] = [
    ("Hosts", &["on", "upload", "dry-run"]),
    (
        "Program",
        &[
            "port",
            "schedule",
            "copies",
            "directory",
            "env",
            "env-file",
            "unset-env",
            "restart",
            "capture",
            "no-capture",
        ],
    ),
    (
        "Routes and calls",
        &[
            "route",
            "strip-prefix",
            "policy",
            "buffer-requests",
            "route-timeout",
            "share-host",
            "internal",
            "tcp-port",
            "tcp-tag",
            "uses",
        ],
    ),
    (
        "Versions and deploys",
        &[
            "version",
            "version-file",
            "follow",
            "before-deploy",
            "stop-first",
            "standby",
            "ignore-lost-balancers",
            "allow-status-change",
            "state-dir",
        ],
    ),
    (
        "Containers",
        &[
            "image",
            "container-port",
            "engine",
            "pull",
            "overlap",
            "share-volumes",
            "abandon-volume",
            "discard-volumes",
        ],
    ),
    (
        "Start and health checks",
        &[
            "health-path",
            "health-check",
            "health-timeout",
            "health-statuses",
            "start-timeout",
            "ready-after",
            "replace-hung",
            "any-listener",
        ],
    ),
    ("Stopping", &["drain", "deadline", "wait-time", "stop-signal", "grace"]),
    ("Permissions and limits", &["user", "writable", "memory", "grant", "pass-credentials"]),
    (
        "Registration",
        &["host", "nat", "no-nat", "url", "id", "weight", "zone", "tag", "meta", "status", "ttl", "why"],
    ),
];

/// Orders the commands of `program` by group, and replaces clap's single list of them by the groups.
pub(crate) fn arrange(mut program: Command) -> Command {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    let mut position = 0;
    for (heading, commands) in COMMAND_GROUPS {
        let mut lines = String::new();
        for &(name, summary) in commands {
            // Some commands exist only on Linux.
            if program.find_subcommand(name).is_none() {
                continue;
            }
            lines += &format!("  {name:<13}{summary}\n");
            position += 1;
            program = program.mut_subcommand(name, |command| match name {
                "run" | "install" => group_flags(command).display_order(position),
                _ => command.display_order(position),
            });
        }
        if !lines.is_empty() {
            template += &format!("\n{heading}:\n{lines}");
        }
    }
    program.help_template(format!("{template}\n{GLOBAL_FLAGS}:\n{GLOBAL_FLAGS_SUMMARY}\n{EXIT_CODES}"))
}

/// Puts the flags of `command` under their headings. Attributes cannot do that, because `register` shares the structs.
fn group_flags(mut command: Command) -> Command {
    for (heading, flags) in FLAG_GROUPS {
        for (position, &flag) in flags.iter().enumerate() {
            let id = command.get_arguments().find(|arg| arg.get_long() == Some(flag));
            let Some(id) = id.map(|arg| arg.get_id().clone()) else { continue };
            // This moves the flag to the end, and clap orders the headings by their first flags.
            command = command.mut_arg(id, |arg| arg.help_heading(heading).display_order(position));
        }
    }
    command
}
