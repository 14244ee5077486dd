//! The executable outside of its checkout, as the packages install it, and the manuals that they ship.

use std::{
    fs,
    os::unix::{fs::symlink, process::CommandExt as _},
    process::Command,
};

use hyper::Method;

use crate::{
    shell::{Shell, up},
    support::{EXE, fresh_dir, request, run},
};

#[test]
fn installed_program_needs_no_checkout_and_no_cargo() {
    run(async {
        let mut shell = Shell::new("installed");
        fs::create_dir(shell.home.join("bin")).expect("the directory is writable");
        shell.exe = shell.home.join("bin/flux-cluster");
        fs::hard_link(EXE, &shell.exe).expect("the test's directory is in the target directory");

        flux_runtime::set_commit(flux_commit::commit!());
        assert_eq!(shell.ok("--version").await, format!("cluster {}\n", flux_runtime::version()));
        let help = shell.ok("--help").await;
        assert!(help.contains("Usage: flux-cluster ") && !help.contains("cargo"), "{help}");
        let error = shell.fails("bench registry").await;
        assert!(error.contains("cargo install"), "{error}");

        // Credentials of another cluster in the user's shell do not reach the processes.
        shell.env.push(("REGISTRY_CA_FILE", "/nonexistent/ca.pem"));
        let (_owner, text) =
            up(&shell, "up --nodes 1 --balancers 1 --backends 1 --host HOST --free-ports").await;
        assert!(text.contains("flux-cluster status") && !text.contains("cargo cluster"), "{text}");
        let link = text.lines().find_map(|line| line.strip_prefix("  web interface: ")).expect("a link");
        let (status, page) = request(Method::GET, link, None).await.expect("the node responds");
        assert!(status == 200 && String::from_utf8_lossy(&page).contains("<html"), "{link}: {status}");
    });
}

#[test]
fn name_selects_the_program() {
    let dir = fresh_dir("names");
    fs::create_dir_all(&dir).expect("the directory is writable");
    let program = |command: &mut Command| {
        let output = command.arg("--version").env("PATH", &dir).output().expect("the binary runs");
        String::from_utf8_lossy(&output.stdout).split(' ').next().expect("a first word").to_owned()
    };
    for (nth, name) in ["registry-node", "balancer", "registryctl", "cluster"].into_iter().enumerate() {
        let (link, alias, copy) = (dir.join(name), format!("alias-{nth}"), dir.join(format!("{name}.new")));
        symlink(EXE, &link).expect("a link");
        symlink(name, dir.join(&alias)).expect("a link to the link");
        fs::hard_link(EXE, &copy).expect("the test's directory is in the target directory");
        for path in [&link, &copy, &dir.join(&alias), &alias.into()] {
            assert_eq!(program(&mut Command::new(path)), name, "{}", path.display());
        }
        assert_eq!(program(Command::new(&link).arg0("other")), name);
        assert_eq!(program(Command::new(EXE).arg0(name)), name);
    }
}

#[cfg(feature = "jemalloc")]
#[test]
fn only_a_node_has_the_allocators_thread() {
    use crate::support::{options, with_cluster};

    let options = cluster::Options { nodes: 1, balancers: 1, backends: 1, ..options("allocator") };
    with_cluster(options, async |cluster| {
        for (name, pid) in cluster.running().expect("the state is readable") {
            let threads = fs::read_dir(format!("/proc/{}/task", pid.expect("it runs").pid)).expect("it runs");
            let names = threads.flatten().flat_map(|thread| fs::read_to_string(thread.path().join("comm")));
            let count = names.filter(|name| name.starts_with("jemalloc")).count();
            assert_eq!(count, usize::from(name == "node-1"), "{name}");
        }
    });
}

#[test]
fn manuals_describe_and_complete_every_program() {
    let dir = fresh_dir("manuals");
    assert!(Command::new(EXE).arg("manuals").arg(&dir).status().expect("the binary runs").success());
    for (name, subcommand, flag) in [
        ("registry-node", "inspect", "--catalog"),
        ("balancer", "check", "--help"),
        ("registryctl", "drain", "--wait"),
        ("flux-cluster", "up", "--secure"),
    ] {
        let read = |file: String| fs::read_to_string(dir.join(&file)).unwrap_or_else(|_| panic!("no {file}"));
        assert!(read(format!("man/{name}.1")).contains(&format!(".TH {name} 1")));
        assert!(read(format!("man/{name}-{subcommand}.1")).contains(&flag.replace('-', r"\-")));
        assert!(read(format!("zsh/_{name}")).starts_with(&format!("#compdef {name}\n")));
        assert!(read(format!("fish/{name}.fish")).contains(&format!("complete -c {name} ")));
        let (function, typed) = (name.replace('-', "__"), &flag[..5]);
        let script = format!(
            ". bash/{name}; COMP_WORDS=({name} {subcommand} {typed}); COMP_CWORD=2
             _{function} {name} {typed} {subcommand}; echo \"${{COMPREPLY[@]}}\""
        );
        let output =
            Command::new("bash").args(["-c", &script]).current_dir(&dir).output().expect("bash runs");
        let completed = String::from_utf8_lossy(&output.stdout);
        assert!(completed.split_whitespace().any(|word| word == flag), "{name}: {output:?}");
    }
}
