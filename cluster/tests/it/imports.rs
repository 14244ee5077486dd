//! Enforces the direction of imports between packages, and between the modules of each package.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

/// A module path below the crate root, such as `["http", "h1"]`.
type Module = Vec<String>;

const WORKSPACE: &str = include_str!("../../../Cargo.toml");
const DATA_PATH: [&str; 4] = ["http", "net", "server", "upstream"];

/// They communicate only through the balancer's `table` and `report`.
#[test]
fn control_plane_and_data_path_do_not_import_each_other() {
    let imports = imports("balancer");
    assert!(
        imports.iter().any(|(from, to)| from[0] == "http" && to[0] == "upstream"),
        "the scan missed a known import"
    );
    for (from, to) in imports {
        let crosses = |a: &Module, b: &Module| a[0] == "control" && DATA_PATH.contains(&&*b[0]);
        assert!(!crosses(&from, &to) && !crosses(&to, &from), "{from:?} imports {to:?}");
    }
}

#[test]
fn sibling_modules_form_no_import_cycle() {
    let mut cycles: BTreeMap<_, _> =
        packages().into_iter().map(|package| (package, modules_in_cycles(package))).collect();
    cycles.retain(|_, modules| !modules.is_empty());
    assert!(cycles.is_empty(), "these modules are in an import cycle or depend on one: {cycles:?}");
}

#[test]
fn node_depends_on_nothing_of_the_balancer() {
    assert!(dependencies("cluster").contains("balancer/http1"), "the scan missed a known dependency");
    for package in packages().into_iter().filter(|package| package.starts_with("registry-node")) {
        let used = dependencies(package);
        assert!(!used.iter().any(|it| it.starts_with("balancer")), "{package} depends on {used:?}");
    }
}

/// Otherwise an edit to a command would rebuild the balancer.
#[test]
fn balancer_does_not_depend_on_the_command_line() {
    let used = dependencies("balancer");
    assert!(used.contains("flux/client") && !used.contains("flux"), "{used:?}");
    assert!(!used.iter().any(|it| it.starts_with("flux/ctl")), "{used:?}");
}

/// They compile side by side. What both need belongs in `flux/ctl/session`.
#[test]
fn commands_and_supervisor_do_not_depend_on_each_other() {
    for package in ["flux/ctl/commands", "flux/ctl/supervisor"] {
        let is_other_part = |used: &&str| used.starts_with("flux/ctl") && !used.starts_with(package);
        let used: Vec<_> = dependencies(package).into_iter().filter(is_other_part).collect();
        assert_eq!(used, ["flux/ctl/session"], "{package}");
    }
}

#[test]
fn catalog_does_not_depend_on_the_wire_types() {
    let used = dependencies("registry-node/catalog");
    assert!(used.contains("proto/records") && !used.contains("proto"), "{used:?}");
}

/// Returns the folders of the workspace's packages.
fn packages() -> Vec<&'static str> {
    let (_, members) = WORKSPACE.split_once("members = [").expect("a workspace");
    let packages: Vec<&str> =
        members.split(']').next().expect("a list").split('"').skip(1).step_by(2).collect();
    assert!(packages.contains(&"registry-node/core"), "the scan missed a known package: {packages:?}");
    packages
}

/// Returns the folders of the packages that the library in the folder `package` needs, directly or not, with any feature.
fn dependencies(package: &str) -> BTreeSet<&'static str> {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(package).join("Cargo.toml");
    let (mut found, mut is_needed) = (BTreeSet::new(), false);
    for line in fs::read_to_string(manifest).expect("the manifest is readable").lines() {
        if line.starts_with('[') {
            assert!(!line.contains("dependencies."), "{package}: write {line} as one line");
            is_needed = line.contains("dependencies]") && !line.contains("dev-dependencies]");
        } else if is_needed && let Some((name, _)) = line.split_once(['.', ' ']) {
            assert!(!line.contains("path = "), "{package}: declare {name} in the root Cargo.toml");
            if let Some((_, rest)) = WORKSPACE.split_once(&format!("\n{name} = {{ path = \"")) {
                let folder = rest.split('"').next().expect("a path");
                if found.insert(folder) {
                    found.extend(dependencies(folder));
                }
            }
        }
    }
    found
}

fn modules_in_cycles(package: &str) -> Vec<Module> {
    let mut edges: BTreeMap<Module, BTreeSet<Module>> = BTreeMap::new();
    for (from, to) in
        imports(package).into_iter().filter(|(from, _)| !from.iter().any(|name| name.ends_with("tests")))
    {
        // Count an import as a dependency between the two sibling modules at which the paths diverge.
        if let Some(depth) = from.iter().zip(&to).position(|(a, b)| a != b) {
            edges.entry(from[..=depth].to_vec()).or_default().insert(to[..=depth].to_vec());
        }
    }
    // Remove modules that import no remaining module. Only cycles and their importers survive.
    while let Some(leaf) =
        edges.keys().find(|from| edges[*from].iter().all(|to| !edges.contains_key(to))).cloned()
    {
        edges.remove(&leaf);
    }
    edges.into_keys().collect()
}

/// Returns every pair of a module and another module that it names with a `crate::` or `super::` path.
fn imports(package: &str) -> Vec<(Module, Module)> {
    let mut sources = BTreeMap::new();
    read_sources(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(package).join("src"),
        &[],
        &mut sources,
    );
    let mut imports = Vec::new();
    for (from, text) in &sources {
        for path in relative_paths(text) {
            let mut to = from.clone();
            for segment in path {
                match segment {
                    "crate" => to.clear(),
                    "super" => drop(to.pop()),
                    name => to.push(name.to_owned()),
                }
            }
            // Strip the names of items.
            while !sources.contains_key(&to) && to.pop().is_some() {}
            if !to.is_empty() {
                imports.push((from.clone(), to));
            }
        }
    }
    imports
}

/// Returns the paths in `text` that start with `crate` or `super`, with `{a, b}` groups expanded. Ignores comments.
fn relative_paths(text: &str) -> Vec<Vec<&str>> {
    static COMMENT_OR_PATH: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"//.*|\b(?:crate|super)(?:::\w+)*::(?:\{[^;]*\}|\w+)").expect("valid"));
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\w+|[{},]").expect("valid"));
    let mut paths = Vec::new();
    for found in COMMENT_OR_PATH.find_iter(text).filter(|found| !found.as_str().starts_with("//")) {
        let (mut path, mut groups) = (Vec::new(), Vec::new());
        for token in TOKEN.find_iter(found.as_str()).map(|token| token.as_str()) {
            match token {
                "{" => groups.push(path.len()),
                "," | "}" => {
                    paths.push(path.clone());
                    let prefix = if token == "}" { groups.pop() } else { groups.last().copied() };
                    path.truncate(prefix.unwrap_or_default());
                }
                name => path.push(name),
            }
        }
        paths.push(path);
    }
    paths
}

/// Reads every Rust file below `directory`, which holds the children of `parent`.
fn read_sources(directory: &Path, parent: &[String], sources: &mut BTreeMap<Module, String>) {
    for entry in fs::read_dir(directory).expect("the source directory is readable") {
        let path = entry.expect("the source directory is readable").path();
        let name = path.file_stem().expect("entries have names").to_string_lossy().into_owned();
        let module = if name == "mod" { parent.to_vec() } else { [parent, &[name]].concat() };
        if path.is_dir() {
            read_sources(&path, &module, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.insert(module, fs::read_to_string(&path).expect("source files are readable"));
        }
    }
}
