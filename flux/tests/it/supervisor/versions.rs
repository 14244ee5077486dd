//! `run --follow` with a registry that denies the supervisor its deploys. The tests with deploys are in `cluster`.

use futures_util::future::join_all;

use super::Rig;
use crate::cli::run;

#[tokio::test]
async fn last_version_comes_before_the_flag_unless_it_is_not_a_label() {
    let check = async |(remembered, expected): (Option<&str>, &str)| {
        let mut rig = Rig::new().await;
        rig.node.set(|settings| settings.denies_supervisors = true);
        rig.python(
            &format!("{expected}/app.py"),
            "note(f'got {sys.argv[1]} ' + os.environ['FLUX_VERSION']); serve()",
        );
        remembered.into_iter().for_each(|text| rig.write("state/web.version", text));
        let flags = "--timeout-s 2 --follow --version v1 --state-dir state --directory '{version}'";
        rig.start(&format!("exec $RUN {flags} -- python3 app.py '<{{version}}>'"));
        rig.ready().await;
        assert_eq!(rig.noted("got").await, format!("<{expected}> {expected}"));
        rig.until("the version to be stored", || rig.read("state/web.version").contains(expected)).await;
        rig.logged("cannot follow deploys").await;
        rig.stop().await;
    };
    let cases = [(None, "v1"), (Some("\u{feff}v2\r\n"), "v2"), (Some("../v2"), "v1"), (Some(""), "v1")];
    join_all(cases.map(&check)).await;
}

#[tokio::test]
async fn mistakes_start_nothing() {
    let rig = Rig::new().await;
    rig.node.set(|settings| settings.denies_supervisors = true);
    for (flags, expected, message) in [
        ("--port 8082 --version v1", 2, "--follow needs --port auto"),
        ("--version 'v1; reboot'", 2, "invalid --version"),
        ("--timeout-s 3", 5, "cannot follow deploys"),
    ] {
        let line = format!("$CTL run web --follow --state-dir state {flags} -- touch started");
        let (code, _, err) = run(rig.shell(&line)).await;
        assert!(code == expected && err.contains(message), "{flags}: {code} {err}");
    }
    assert!(!rig.path("started").exists());
}
