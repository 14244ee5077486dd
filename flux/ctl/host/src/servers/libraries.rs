//! Finds the processes that still run a library or an interpreter which an update has replaced. The package keeps needrestart
//! from restarting its units, because that would fail requests.

use std::fs;

use flux_input::command;
use flux_session::host::layout::Layout;

use crate::system::query::query;

/// The places of installed code. Programs also map temporary files, which they delete on purpose.
const DIRECTORIES: [&str; 5] = ["/usr/", "/lib", "/bin/", "/sbin/", "/opt/"];

/// The package's own program, which `upgrade` compares by itself.
const OWN_PROGRAM: &str = "flux-cluster";

/// Returns a file whose earlier code the process `pid` runs. Only root can see that for another user's process.
pub(crate) fn replaced_file(pid: &str) -> Option<String> {
    let maps = fs::read(format!("/proc/{pid}/maps")).ok()?;
    String::from_utf8_lossy(&maps).lines().find_map(replaced_code).map(str::to_owned)
}

/// Reads a line of `/proc/PID/maps`.
fn replaced_code(line: &str) -> Option<&str> {
    let path = line[line.find('/')?..].strip_suffix(" (deleted)")?;
    let is_code = line.split(' ').nth(1)?.contains('x');
    let is_installed = DIRECTORIES.iter().any(|directory| path.starts_with(directory));
    (is_code && is_installed && !path.contains(OWN_PROGRAM)).then_some(path)
}

/// Describes the units that run replaced code, each with its remedy.
pub(crate) async fn outdated_units(layout: &Layout) -> Vec<(String, String)> {
    if !layout.is_system || !layout.has("run/systemd/system") {
        return Vec::new();
    }
    let units = ["flux-registry", "flux-balancer", "flux-float", "flux-float-guard", "flux-run@*.service"];
    let text =
        query("systemctl", &[&["show", "--property=Id,MainPID,ControlGroup"][..], &units].concat()).await;
    let mut found = Vec::new();
    for properties in text.split("\n\n") {
        let field =
            |name: &str| properties.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        let unit = field("Id=").trim_end_matches(".service");
        let main = field("MainPID=");
        let mut add = |subject: &str, file: String, remedy: String| {
            found.push((format!("{subject} still runs the {file} that an update has replaced"), remedy));
        };
        if let Some(file) = replaced_file(main) {
            let remedy = match unit {
                "flux-float" => "run `systemctl restart flux-float` while this host is drained",
                "flux-float-guard" => "run `systemctl restart flux-float-guard`",
                _ => "run `registryctl upgrade` on this host",
            };
            add(unit, file, remedy.to_owned());
        }
        if let Some(service) = unit.strip_prefix("flux-run@")
            && let Some(file) =
                members(field("ControlGroup=")).lines().filter(|pid| *pid != main).find_map(replaced_file)
        {
            add(
                &format!("a copy of {service}"),
                file,
                format!("run `{restart}`", restart = command!("registryctl restart {}", service)),
            );
        }
    }
    found
}

/// Returns the process ids of a control group, one on each line. A stopped unit has no group.
fn members(group: &str) -> String {
    let read = |hierarchy| fs::read_to_string(format!("/sys/fs/cgroup{hierarchy}{group}/cgroup.procs")).ok();
    ["", "/systemd"].into_iter().filter(|_| !group.is_empty()).find_map(read).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deleted_installed_code_counts() {
        for (mode, path, expected) in [
            ("r-xp", "/usr/lib/libc.so.6 (deleted)", Some("/usr/lib/libc.so.6")),
            ("r-xp", "/opt/my node/node (deleted)", Some("/opt/my node/node")),
            ("r-xp", "/usr/lib/libc.so.6", None),
            ("r--p", "/usr/lib/locale/locale-archive (deleted)", None),
            ("r-xp", "/tmp/libnetty123.so (deleted)", None),
            ("r-xs", "/memfd:doublemapper (deleted)", None),
            ("r-xp", "[vdso]", None),
        ] {
            assert_eq!(replaced_code(&format!("7f00-7f10 {mode} 00026000 fe:00 1234     {path}")), expected);
        }
    }
}
