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
        assert!(err.contains("PORT is ignored"), "{err}");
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
async fn references_are_expanded_from_earlier_files_and_for_each_copy() {
    let mut rig = Rig::new().await;
    rig.python("app.py", "note(f\"url {os.environ['URL']} {os.environ['PORT']}\"); serve()");
    rig.write("a.env", "SHOP=teapots\nPORT=3000");
    rig.write("b.env", "BASE=http://${SHOP}:${PORT}\nURL=\"${BASE}/${PAY_AUTHORITY}/\\${SHOP}\"");
    rig.start(
        "FLUX_INTERNAL_URL=http://127.0.0.1:9 exec $RUN --state-dir . --uses pay --env-file a.env --env-file b.env -- python3 app.py",
    );
    let noted = rig.noted("url").await;
    let (url, port) = noted.trim().split_once(' ').unwrap();
    assert_eq!(url, format!("http://teapots:{port}/pay.internal/${{SHOP}}"));
}

#[tokio::test]
async fn unknown_reference_is_refused_except_at_a_boot() {
    let mut rig = Rig::new().await;
    rig.python("app.py", "note(f\"got {os.environ['KEY']}\"); serve()");
    let line = "exec $RUN --state-dir . --env-file a.env -- python3 app.py";
    for (value, flaw) in
        [("${MISSING}", "refers to ${MISSING}"), ("$A", "write ${A}"), ("${A:-hunter2}", "not of the form")]
    {
        rig.write("a.env", &format!("A=1\nKEY={value}"));
        let (code, _, err) = run(rig.shell(line)).await;
        assert!(code == 2 && err.contains(flaw) && !err.contains("hunter2"), "{err}");
    }
    rig.write("a.env", "KEY=one");
    rig.start(line);
    rig.ready().await;
    rig.write("a.env", "KEY=${MISSING}");
    let (code, _, err) = run(rig.shell(&format!("$CTL reload {}", rig.pid()))).await;
    assert!(code == 1 && err.contains("keeps serving") && err.contains("${MISSING}"), "{err}");
    rig.stop().await;
    rig.start(line);
    rig.noted("got ${MISSING}").await;
}

#[tokio::test]
async fn emptied_file_is_refused_but_one_that_was_always_empty_is_not() {
    let mut rig = Rig::new().await;
    rig.python("app.py", "serve()");
    let line = "exec $RUN --state-dir . --env-file a.env -- python3 app.py";
    rig.write("a.env", "");
    rig.start(line);
    rig.ready().await;
    let reload = format!("$CTL reload {}", rig.pid());
    rig.write("a.env", "KEY=one");
    assert_eq!(run(rig.shell(&reload)).await.0, 0);
    rig.write("a.env", "# The export has failed.\n");
    let (code, _, err) = run(rig.shell(&reload)).await;
    assert!(code == 1 && err.contains("keeps serving") && err.contains("would delete KEY"), "{err}");
    rig.stop().await;
    let (code, _, err) = run(rig.shell(line)).await;
    assert!(code == 2 && err.contains("would delete KEY"), "{err}");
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
