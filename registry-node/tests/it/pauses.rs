//! `registryctl service pause`, `stop` and `resume`. The test plays the balancers.

use flux::Client;
use flux::tables::{Problem, ProblemKind, Table};

use super::ctl::ctl;
use super::node::{Cluster, until};

#[tokio::test]
async fn pause_is_confirmed_only_by_idle_balancers_that_understand_it() {
    let cluster = Cluster::start(1, &[]).await;
    let endpoint = &cluster.nodes[0].rest;
    let run = async |line: &str| ctl(endpoint, &line.split(' ').collect::<Vec<_>>()).await;
    let client = Client::connect([endpoint]).expect("a client");
    run("register web --id web-1 --url http://127.0.0.1:1 --ttl 5m").await.expect(0, "");
    let misspelt = run("service pause wbe").await;
    assert!(misspelt.code != 0 && misspelt.err.contains("has no instances"), "{misspelt:?}");

    run("service pause web --max-hold 5s").await.expect(0, "");
    assert!(run("service get web").await.out.contains("paused"));
    let balancer = client.participate("new", None);
    let position = client.read_table(Table::Pauses, "").await.expect("a read").position;
    let busy = Problem { kind: ProblemKind::Pending, reason: "1 request in flight".to_owned() };
    balancer.report(|report| {
        report.follow_table(Table::Pauses);
        report.set_table_position(&position);
        report.set_problem(Table::Pauses, "web", Some(busy));
    });
    let wait = async || run("service pause web --max-hold 5s --wait --deadline 200ms").await;
    until("the request holds up the pause", async || wait().await.err.contains("1 request in flight")).await;
    assert_eq!(wait().await.code, 4);
    balancer.report(|report| report.set_problem(Table::Pauses, "web", None));
    until("the pause is confirmed", async || wait().await.out.contains("confirmed by 1 balancer")).await;

    run("service stop web --message soon --allow 10.0.0.0/8").await.expect(0, "");
    let shown = run("-o json service get web").await.json();
    assert_eq!([&shown["pause"]["state"], &shown["pause"]["message"]], ["stopped", "soon"]);
    run("service resume web").await.expect(0, "");
    assert!(run("-o json service get web").await.json()["pause"].is_null());
}

#[tokio::test]
async fn pasted_remedy_resumes_a_service_of_any_name() {
    let cluster = Cluster::start(1, &[]).await;
    let run = async |words: &[&str]| ctl(&cluster.nodes[0].rest, words).await;
    for name in ["web;echo injected", "$(echo a) `echo b`", "it's\\", "--wait", "a\u{202e}b"] {
        run(&["register", "--id", "a", "--url", "http://127.0.0.1:1", "--ttl", "5m", "--", name])
            .await
            .expect(0, "");
        let paused = run(&["service", "pause", "--", name]).await;
        let report = run(&["doctor"]).await.out;
        assert!(!(paused.out + &paused.err + &report).contains('\u{202e}'), "{report}");
        let remedy =
            report.split('`').find(|part| part.starts_with("registryctl service resume")).expect(&report);

        let script = format!("registryctl() {{ printf '%s\\n' \"$@\"; }}; {remedy}");
        let output = std::process::Command::new("sh").args(["-c", &script]).output().expect("a shell");
        let words = String::from_utf8(output.stdout).expect("text");
        run(&Vec::from_iter(words.lines())).await.expect(0, "");
        assert!(
            run(&["-o", "json", "service", "get", "--", name]).await.json()["pause"].is_null(),
            "{remedy}"
        );
        run(&["deregister", "a"]).await.expect(0, "");
    }
}
