//! Finds the files that a host's settings name, and without which a server or a service would not start.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::system::unit_syntax::{assignments, words};

/// Returns the files in a server's setting. A relative path starts at `base`.
pub(super) fn by_setting(base: &Path, key: &str, value: &Value) -> Vec<PathBuf> {
    let names_file = matches!(key, "cert" | "key" | "ca")
        || key.ends_with("Ca")
        || (key.ends_with("File") && key != "pidFile");
    match (key, value) {
        ("errorPages", Value::Object(_)) => by_setting(base, key, &value["dir"]),
        ("errorPages", Value::String(name)) => {
            let entries = fs::read_dir(base.join(name)).into_iter().flatten().flatten();
            entries.map(|entry| entry.path()).filter(|path| is_error_page(path)).collect()
        }
        ("dnsHook", Value::String(name)) => {
            let places = [base.join(name), Path::new("/usr/local/bin").join(name)];
            places.into_iter().filter(|path| is_script(path)).collect()
        }
        (_, Value::Object(all)) => all.iter().flat_map(|(key, value)| by_setting(base, key, value)).collect(),
        (_, Value::Array(all)) => all.iter().flat_map(|value| by_setting(base, key, value)).collect(),
        (_, Value::String(name)) if names_file => vec![base.join(name)],
        _ => Vec::new(),
    }
}

/// Returns the files with variables and credentials in the drop-in of a unit. `%i` stands for each of `services`.
pub(super) fn by_drop_in(text: &str, services: &[&str]) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
        let path = match key.trim() {
            "EnvironmentFile" => value.trim().trim_start_matches('-'),
            "LoadCredential" => value.trim().split_once(':').unwrap_or_default().1,
            _ => continue,
        };
        match path.contains("%i") {
            true => paths.extend(services.iter().map(|name| path.replace("%i", name).into())),
            false => paths.push(path.into()),
        }
    }
    paths
}

/// Returns the files that a service's command gives to `--env-file`, as that of a container may.
pub(super) fn by_service(env: &str) -> Vec<PathBuf> {
    let all: Vec<String> = assignments(env).iter().flat_map(|it| words(&it.value)).collect();
    let joined = all.iter().filter_map(|word| word.strip_prefix("--env-file="));
    let separate = all.windows(2).filter(|pair| pair[0] == "--env-file").map(|pair| pair[1].as_str());
    joined.chain(separate).map(PathBuf::from).collect()
}

fn is_error_page(path: &Path) -> bool {
    let status = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".html"));
    status.is_some_and(|status| status.len() == 3 && status.starts_with(['4', '5']))
}

/// A compiled program may be large, or made for another machine.
fn is_script(path: &Path) -> bool {
    let mut start = [0; 2];
    path.is_file()
        && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && start == *b"#!"
}
