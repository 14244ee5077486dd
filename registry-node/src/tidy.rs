//! Checks the dependency rules of the registry packages that the compiler cannot enforce.

use std::{fs, path::Path};

/// Each library's crate name and the paths that may use it.
const ALLOWED_PATHS: [(&str, &[&str]); 6] = [
    ("openraft", &["core/src/consensus"]),
    ("sled", &["storage/"]),
    ("axum", &["src/http", "src/api", "src/adapters"]),
    ("tonic", &["src/http", "src/api", "core/src/consensus"]),
    ("bincode", &["envelope/"]),
    ("prometheus", &["core/src/metrics", "src/api"]),
];

/// The source directories of the server and of the packages that it is built from.
const SOURCES: [&str; 5] = ["src", "catalog/src", "core/src", "envelope/src", "storage/src"];

#[test]
fn libraries_are_used_only_in_allowed_paths() {
    let mut violations = Vec::new();
    visit_sources(|name, text| {
        for (library, homes) in ALLOWED_PATHS {
            let is_allowed = homes.iter().any(|home| name.starts_with(home));
            if !is_allowed && text.lines().any(|line| names(line, library)) {
                violations.push(format!("{name} uses {library}, which is allowed only in {homes:?}"));
            }
        }
    });
    assert!(violations.is_empty(), "{violations:#?}");
}

/// `registry-catalog` uses no clock, task, random number or wire type.
#[test]
fn catalog_is_pure() {
    let impure = ["tokio", "Instant::now()", "SystemTime", "fastrand", "proto", "HashMap", "HashSet"];
    let mut violations = Vec::new();
    visit(&Path::new(env!("CARGO_MANIFEST_DIR")).join("catalog/src"), &mut |path, text| {
        // The lessor is not replicated, so it may depend on the order of a hash map.
        let impure = if path.ends_with("lessor.rs") { &impure[..5] } else { &impure[..] };
        let lines = text.lines().filter(|line| impure.iter().any(|word| names(line, word)));
        violations.extend(lines.map(|line| format!("{path:?}: {line}")));
    });
    assert!(violations.is_empty(), "{violations:#?}");
}

/// The wall clock can jump, so it is used only for informational timestamps and expiry dates. File timestamps also come from it, but
/// only their differences are used.
#[test]
fn wall_clock_is_used_only_for_timestamps() {
    let clocks = ["SystemTime", "UNIX_EPOCH", "chrono", "CLOCK_REALTIME", "wall_ms"];
    let mut readers = Vec::new();
    visit_sources(|name, text| {
        let readings = text.lines().filter(|line| !line.trim_start().starts_with("use "));
        let readings = readings.filter(|line| clocks.iter().any(|clock| line.contains(clock)));
        readers.extend(readings.map(|line| format!("{name}: {}", line.trim())));
    });
    let allowed = [
        // The timestamp in a change's provenance.
        "core/src/consensus/writes.rs: let at_ms = crate::sim_context::wall_ms();",
        // The creation and expiry dates of tokens.
        "core/src/access.rs: crate::sim_context::wall_ms()",
        // The validity dates of certificates.
        "src/config/passing.rs: let now = SystemTime::now();",
        // The timestamp of an audit line.
        "core/src/audit.rs: fields[\"time\"] =",
        // The least fencing number after a recovery.
        "src/offline/recover.rs: beginning.recover_keys(",
        // The timestamp of a backup.
        "src/api/convert.rs: taken_at_ms: SystemTime::UNIX_EPOCH.elapsed()",
    ];
    let own = |reader: &String| {
        ["storage/src/disk.rs:", "core/src/sim_context.rs:"].iter().any(|file| reader.starts_with(file))
    };
    readers.retain(|reader| !own(reader) && !allowed.iter().any(|allowed| reader.starts_with(allowed)));
    assert!(readers.is_empty(), "{readers:#?}");
}

/// Each invariant in docs/internals/invariants.md lists existing files and tests that check it, or is a rule that the
/// fault tests report. The page in turn has every id that they or the simulation report.
#[test]
fn every_invariant_lists_its_checks() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(package.join("../docs/internals/invariants.md")).expect("readable");
    let mut checkers = String::new();
    visit(&package.join("../jepsen-tests/src"), &mut |_, text| checkers += text);
    let mut listed = Vec::new();
    for row in page.lines().filter(|line| line.starts_with("| ") && !line.starts_with("| Id |")) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let (ids, checks) = (cells[1], cells[3]);
        for id in ids.split(", ") {
            let is_reported = checkers.contains(&format!("\"{id}\""));
            assert!(checks.contains('`') || is_reported, "{id} lists no file, and no fault test reports it");
            listed.push(id);
        }
        let mut file = package.to_owned();
        for name in checks.split('`').skip(1).step_by(2) {
            if name.contains('/') {
                let found =
                    [package.join(name), package.join("..").join(name)].into_iter().find(|it| it.exists());
                file = found.unwrap_or_else(|| panic!("{ids} lists {name}, which does not exist"));
            } else {
                let text = fs::read_to_string(&file).expect("a test follows the path of its file");
                assert!(
                    text.contains(&format!("fn {name}(")),
                    "{ids} lists {name}, which is not in {file:?}"
                );
            }
        }
    }
    visit(&package.join("../jepsen-tests/sim/src"), &mut |_, text| checkers += text);
    let is_id =
        |text: &&str| text.strip_prefix(char::is_uppercase).is_some_and(|rest| rest.parse::<u8>().is_ok());
    for id in checkers.split('"').filter(is_id) {
        assert!(listed.contains(&id), "{id} is reported, but not listed");
    }
}

/// Whether `line` uses the crate or item, not merely a word that contains its name, a comment or a string.
fn names(line: &str, word: &str) -> bool {
    let code = line.split("//").next().unwrap_or_default();
    code.match_indices(word).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        let after = &code[at + word.len()..];
        !before.is_some_and(|c| c.is_alphanumeric() || c == '_' || c == '"' || c == '.')
            && (after.starts_with("::")
                || word.ends_with(')')
                || (word.starts_with(char::is_uppercase) && !after.starts_with(char::is_alphanumeric)))
    })
}

/// Calls `look` with the relative path and the text of each file in [`SOURCES`].
fn visit_sources(mut look: impl FnMut(&str, &str)) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for source in SOURCES {
        visit(&root.join(source), &mut |path, text| {
            look(&path.strip_prefix(root).expect("the path is below the root").to_string_lossy(), text);
        });
    }
}

fn visit(folder: &Path, look: &mut impl FnMut(&Path, &str)) {
    for entry in fs::read_dir(folder).expect("readable") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            visit(&path, look);
        } else if path.extension().is_some_and(|e| e == "rs")
            && !path.ends_with("tidy.rs")
            && !path.ends_with("tests.rs")
        {
            look(&path, &fs::read_to_string(&path).expect("readable"));
        }
    }
}
