//! Explains why a command that works in the caller's shell may fail under the unit.

use std::path::Path;

use flux_session::host::layout::{BALANCER_CONFIG, Layout};

use crate::config::differences::parse;
use crate::service::run_flags::RunFlags;

/// The directories in which systemd looks for a program.
const UNIT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns what to try after a failed start. `state` is the service's directory, and `log` the end of the unit's.
pub(super) fn after_failure(flags: &RunFlags, state: &str, log: &str) -> Vec<String> {
    let Some(program) = flags.command.first().filter(|_| !flags.has("image")) else { return Vec::new() };
    let find = |path: &str| std::env::split_paths(path).map(|it| it.join(program)).find(|it| it.is_file());
    let of_caller = find(&std::env::var("PATH").unwrap_or_default());
    let is_other = |own: &Path| {
        find(UNIT_PATH).and_then(|it| it.parent()?.canonicalize().ok())
            != own.parent().and_then(|it| it.canonicalize().ok())
    };
    let paths = || flags.command.iter().map(String::as_str).chain(flags.values("directory")).map(Path::new);
    let hidden =
        ["/root", "/tmp", "/var/tmp"].into_iter().find(|it| paths().any(|path| path.starts_with(it)));
    let log = log.to_lowercase();
    let hints = [
        (!flags.has("directory")).then(|| format!("the program starts in {state}; to start it in the current directory, add `--directory .`")),
        of_caller.filter(|own| is_other(own)).map(|own| format!("the service does not have your PATH; name {}, or add `--env PATH`", own.display())),
        hidden.map(|place| format!("the service cannot see your files in {place}; move them, for example to /srv")),
        ["read-only file system", "readonly database", "permission denied"].iter().any(|it| log.contains(it)).then(|| {
            format!("the service has its own user, and can write only to /tmp and {state}; see --user and --writable")
        }),
    ];
    hints.into_iter().flatten().collect()
}

/// Returns warnings about what users of other tools expect of these flags.
pub(super) fn before_start(layout: &Layout, flags: &RunFlags) -> Vec<String> {
    let is_traefik = |word: &str| word.trim_start_matches("--label=").starts_with("traefik.");
    let has_labels = flags.has("image") && flags.command.iter().any(|word| is_traefik(word));
    let balancer = parse(&layout.read(BALANCER_CONFIG).ok().flatten().unwrap_or_default());
    let has_unread_tags = flags.values("tag").any(is_traefik) && balancer.get("tagRoutes").is_none();
    let warnings = [
        has_labels.then_some("flux does not read a container's Traefik labels; give --route HOST[/PATH] instead"),
        has_unread_tags.then_some("Traefik tags have no effect unless each balancer's file has `tagRoutes`; --route needs no such setting"),
    ];
    warnings.into_iter().flatten().map(str::to_owned).collect()
}
