//! `run --env` and `--env-file`.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::Rig;
use crate::cli::run;

#[tokio::test]
async fn usual_forms_reach_only_the_program() {
    let forms = [
        ("export A=plain", "plain"),
        ("  B = two words  # A comment.", "two words"),
        (r"C=#a#b\n$HOME==", r"#a#b\n$HOME=="),
        (r#"D="a\nb \"c\" \\ \d # e" # f"#, "a\nb \"c\" \\ \\d # e"),
        ("E='one\n# two \\n ${A}\n'", "one\n# two \\n ${A}\n"),
        ("F= # Empty.", ""),
        ("G=old\n\n# G=no\nG={\"é\": 1}", "{\"é\": 1}"),
        ("H=file", "flag=1"),
        ("REGISTRY_ENDPOINTS=other", "other"),
        ("PORT=1", "inherited"),
    ];
    let (rig, text) = (Rig::new().await, forms.map(|form| form.0).join("\n"));
    let script = r#"I=inherited $RUN --env H=flag=1 --env I --env-file a.env -- \
        sh -c 'test $PORT != 1 && printenv -0 A B C D E F G H REGISTRY_ENDPOINTS I >values'"#;
    for text in [format!("\u{feff}{}\r\n", text.replace('\n', "\r\n")), text] {
        rig.write("a.env", &text);
        rig.write("values", "");
        let (_, _, err) = run(rig.shell(script)).await;
        assert_eq!(rig.read("values"), forms.map(|form| format!("{}\0", form.1)).concat(), "{err}");
        assert!(err.contains("PORT is ignored") && !err.contains("not expanded"), "{err}");
    }
}

#[tokio::test]
async fn bad_line_is_named_without_its_text() {
    let rig = Rig::new().await;
    for (line, flaw) in [
        ("hunter2", "has no `=`"),
        ("hunter2/+==", "has an invalid name"),
        ("KEY='hunter2", "has a quote that is never closed"),
        ("KEY=\"hunter2\nNEXT=\"b\"", "has text after its closing quote"),
        ("KEY=“hunter2”", "has a typographic quote"),
        ("KEY=hunter2\0", "is not UTF-8"),
        (&format!("KEY={}", "hunter2".repeat(20_000)), "exceeds the limit"),
    ] {
        rig.write("a.env", &format!("A='one\ntwo'\n{line}\n"));
        let (code, _, err) = run(rig.shell("$RUN --env-file a.env -- true")).await;
        assert!(
            code == 2 && err.contains(&format!("a.env: line 3 {flaw}")) && !err.contains("hunter2"),
            "{err}"
        );
    }
    let (code, _, err) = run(rig.shell("$RUN --env 'KEY hunter2' -- true")).await;
    assert!(code == 2 && err.contains("--env number 1") && !err.contains("hunter2"), "{err}");
}

#[tokio::test]
async fn reload_reads_the_file_again_and_a_crash_does_not() {
    let mut rig = Rig::new().await;
    rig.python("app.py", "note(f\"{os.environ['KEY']} {os.getpid()}\"); serve()");
    rig.write("a.env", "KEY=one");
    rig.start("exec $RUN --restart always --state-dir . --env-file a.env -- python3 app.py");
    rig.ready().await;
    let reload = format!("$CTL reload {}", rig.pid());
    rig.write("a.env", "KEY='tw");
    let (code, _, err) = run(rig.shell(&reload)).await;
    assert!(code == 1 && err.contains("keeps serving") && err.contains("a.env: line 1"), "{err}");
    kill(Pid::from_raw(rig.noted("one").await.parse().expect("a number")), Signal::SIGKILL).expect("it runs");
    rig.until("a copy with the same variables", || rig.read("events").matches("one").count() == 2).await;
    rig.write("a.env", "KEY='two'");
    assert_eq!(run(rig.shell(&reload)).await.0, 0);
    rig.noted("two").await;
    rig.stop().await;
}

#[tokio::test]
async fn port_is_replaced_in_arguments_but_not_in_scripts() {
    let mut rig = Rig::new().await;
    rig.write("note", r#"echo "arguments $PORT|$*" >>events"#);
    rig.start("exec $RUN -- sh note '$PORT' '--bind=:${PORT}/a' '$PORTAL' 'envsubst $PORT'");
    let noted = rig.noted("arguments").await;
    let (port, arguments) = noted.trim().split_once('|').unwrap();
    assert_eq!(arguments, format!("{port} --bind=:{port}/a $PORTAL envsubst $PORT"));
}
