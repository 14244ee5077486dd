//! `registryctl logs`, and the output of a failed deploy.

use std::{fs, process::Stdio};

use cluster::Options;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

use super::{expect, registryctl, shows, worker, worker_with};
use crate::support::{TIMEOUT, leader, options, with_cluster};

#[test]
fn output_is_shown_without_secrets_and_is_not_stored() {
    with_cluster(Options { nodes: 1, balancers: 0, backends: 0, ..options("logs") }, async |cluster| {
        let script = r#"echo "KeyError in {version}: $SECRET_KEY" >&2; [ {version} = v1 ] || exit 3; printf waiting; exec sleep 600"#;
        let _hosts = ["127.0.0.2", "127.0.0.3"].map(|host| worker(cluster, host, script));
        shows(cluster, 0, "services", &["2/2"]).await;
        let output = expect(cluster, 7, &["deploy", "jobs", "v2"]).await;
        assert!(output.contains("KeyError in v2: [masked]"), "{output}");
        let lines = [
            "127.0.0.2 jobs-1 v1 | waiting",
            "127.0.0.3 jobs-1 v1 | KeyError",
            "v2 | KeyError in v2: [masked]",
        ];
        assert!(!shows(cluster, 0, "logs jobs", &lines).await.contains("sesame"));
        let last =
            shows(cluster, 0, "logs jobs --host 127.0.0.2 --tail 1 -o json", &[r#""host":"127.0.0.2""#])
                .await;
        assert!(last.lines().count() == 1 && last.contains(r#""text":"waiting""#), "{last}");
        shows(cluster, 3, "logs jobs --host other", &["its hosts are 127.0.0.2, 127.0.0.3"]).await;
        shows(cluster, 3, "logs job", &["no host runs"]).await;

        expect(cluster, 0, &["snapshot", "save", &cluster.dir().join("backup").to_string_lossy()]).await;
        for (text, is_stored) in [("exited with 3", true), ("KeyError", false)] {
            let found =
                Command::new("grep").args(["-rl", text]).arg(cluster.dir()).output().await.expect("it runs");
            assert_eq!(!found.stdout.is_empty(), is_stored, "{found:?}");
        }
    });
}

#[test]
fn follower_gets_each_line_once_across_a_failover_and_is_told_what_it_lost() {
    with_cluster(Options { balancers: 0, backends: 0, ..options("logs_follow") }, async |cluster| {
        let script = "n=0; until [ -e flood ]; do echo $((n += 1)); sleep 0.02; done; seq 3000000; echo end; exec sleep 600";
        let _host = worker(cluster, "127.0.0.2", script);
        shows(cluster, 0, "logs jobs", &["v1 | 1\n"]).await;
        let (mut command, messages) =
            (registryctl(cluster, &["logs", "jobs", "-f"]), cluster.dir().join("messages"));
        command
            .stdout(Stdio::piped())
            .stderr(fs::File::create(&messages).expect("the directory is writable"));
        let mut reader = command.spawn().expect("the binary runs");
        let mut lines = BufReader::new(reader.stdout.take().expect("it is piped")).lines();
        let mut next = async || loop {
            let line =
                timeout(TIMEOUT, lines.next_line()).await.expect("a line").expect("text").expect("it runs");
            if let Some((_, text)) = line.split_once("v1 | ") {
                break text.to_owned();
            }
        };
        assert_eq!(next().await, "1");
        cluster.kill(&leader(cluster).await).await.expect("the node is running");
        let printed = shows(cluster, 0, "logs jobs", &[]).await.lines().count();
        for number in 2..printed + 10 {
            assert_eq!(next().await, number.to_string());
        }
        // The reader's pipe is not read meanwhile.
        fs::write(cluster.dir().join("flood"), "").expect("the directory is writable");
        shows(cluster, 0, "logs jobs --tail 5", &["| end"]).await;
        while next().await != "end" {}
        assert!(fs::read_to_string(messages).expect("it exists").contains("127.0.0.2: skipped "));
    });
}

#[test]
fn registry_without_tokens_gets_no_output_by_default() {
    with_cluster(Options { nodes: 1, balancers: 0, backends: 0, ..options("logs_open") }, async |cluster| {
        let script = "echo private words; [ {version} = v1 ] || exit 3; exec sleep 600";
        let _host = worker_with(cluster, "", "127.0.0.2", script);
        shows(cluster, 0, "services", &["1/1"]).await;
        let failed_deploy = expect(cluster, 7, &["deploy", "jobs", "v2"]).await;
        for output in [failed_deploy, shows(cluster, 0, "logs jobs", &[]).await] {
            assert!(output.contains("--capture") && !output.contains("private"), "{output}");
        }
    });
}
