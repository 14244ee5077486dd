//! Tests of pipeline retries, failover and the reporting of unknown outcomes.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use flux::{Client, Code, Error, Instance, Pipeline, WriteOptions};
use futures_util::future::join_all;
use proto::registry::v1 as wire;
use tokio::sync::oneshot;

use crate::fake::{Catalog, Node};
use crate::middlebox::{Middlebox, Mode};
use crate::within_deadline;

/// Builds an error with the flags that the real registry sets for `code`.
fn refusal(code: &str) -> wire::CallError {
    wire::CallError {
        code: code.to_owned(),
        message: format!("refused: {code}"),
        retryable: !matches!(code, "PRECONDITION" | "STALE_SEQUENCE"),
        had_no_effect: !matches!(code, "UNKNOWN_OUTCOME" | "STALE_SEQUENCE"),
    }
}

fn pipeline<const N: usize>(nodes: [String; N], limit: Duration) -> Pipeline {
    Client::builder(nodes).call_timeout(limit).build().expect("a client").pipeline()
}

async fn register(pipeline: &Pipeline) -> Result<u64, Error> {
    let instance = Instance::new("pay", "h", 80);
    let answer = within_deadline("a response", pipeline.register(&instance, WriteOptions::default())).await?;
    Ok(answer.node_id)
}

/// Returns the error of a call that is rejected until its deadline. If the deadline passes while an attempt is in
/// flight, the error is a timeout instead, so the call is repeated.
async fn rejected_until_deadline<T: Debug>(call: impl AsyncFn() -> Result<T, Error>) -> Error {
    for _ in 0..5 {
        let error = call().await.expect_err("every attempt is rejected");
        if error.code() != Code::Timeout {
            return error;
        }
    }
    panic!("the deadline always passed while an attempt was in flight");
}

/// Starts two nodes that share a catalog. Clients try the first one first.
async fn two(catalog: &Catalog) -> [Node; 2] {
    let nodes = [Node::start(catalog).await, Node::start(catalog).await];
    nodes[1].set(|settings| settings.id = 2);
    nodes
}

/// The first attempt is applied and its stream breaks, so a later rejection cannot prove that the write had no effect.
#[tokio::test]
async fn rejection_after_a_broken_stream_leaves_the_outcome_unknown() {
    let limit = Duration::from_secs(3);
    let codes = ["NOT_READY", "OVERLOADED", "DISK_FULL", "NO_LEADER", "PRECONDITION"];
    join_all(codes.map(|code| async move {
        let catalog = Catalog::new("c1");
        let nodes = two(&catalog).await;
        nodes[0].set(|settings| settings.breaking_pipelines = 1);
        nodes.iter().for_each(|node| node.set(|settings| settings.refusal = Some(refusal(code))));
        let pipeline = pipeline([nodes[0].url(), nodes[1].url()], limit);
        let error = register(&pipeline).await.expect_err(code);
        assert!(!error.had_no_effect(), "{code}: {error}");
        assert_eq!(error.is_retryable(), refusal(code).retryable, "{code}: {error}");
        assert!(error.to_string().contains(code), "{error}");
        assert_eq!(catalog.log(), ["register pay-h-80"], "{code}: the write was applied");
        let idempotency_keys = catalog.idempotency_keys();
        assert!(idempotency_keys.len() > 1, "{code}: sent again");
        assert!(
            idempotency_keys.iter().all(|key| *key == idempotency_keys[0]),
            "{code}: all attempts use one idempotency key, {idempotency_keys:?}"
        );
    }))
    .await;
}

/// An UNKNOWN_OUTCOME response has the same effect as a broken stream.
#[tokio::test]
async fn rejection_after_an_unknown_outcome_leaves_it_unknown() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    node.set(|settings| settings.refusals = [refusal("UNKNOWN_OUTCOME"), refusal("PRECONDITION")].into());
    let pipeline = pipeline([node.url()], Duration::from_secs(10));
    let error = register(&pipeline).await.expect_err("refused");
    assert_eq!((error.code(), error.had_no_effect()), (Code::Precondition, false), "{error}");
    // The uncertainty does not carry over to the next call.
    node.set(|settings| settings.refusal = Some(refusal("PRECONDITION")));
    let error = register(&pipeline).await.expect_err("refused");
    assert_eq!((error.code(), error.had_no_effect()), (Code::Precondition, true), "{error}");
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn rejected_write_had_no_effect() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    node.set(|settings| settings.refusal = Some(refusal("PRECONDITION")));
    let patient = pipeline([node.url()], Duration::from_secs(60));
    let error = register(&patient).await.expect_err("refused");
    assert_eq!(
        (error.code(), error.is_retryable(), error.had_no_effect()),
        (Code::Precondition, false, true)
    );
    assert_eq!(node.settings().pipeline_calls, 1, "it is not sent again");

    node.set(|settings| settings.refusal = Some(refusal("DISK_FULL")));
    let hasty = pipeline([node.url()], Duration::from_secs(3));
    let error = rejected_until_deadline(async || {
        node.set(|settings| settings.pipeline_calls = 0);
        register(&hasty).await
    })
    .await;
    assert_eq!((error.code(), error.had_no_effect()), (Code::ResourceExhausted, true), "{error}");
    assert!(error.is_retryable() && error.to_string().contains("DISK_FULL"), "{error}");
    assert!(node.settings().pipeline_calls > 1, "the write is retried until its deadline");
    assert!(catalog.log().is_empty());
    // The same holds for heartbeats.
    let beat = async || within_deadline("a response", hasty.heartbeat("pay-h-80", 1)).await;
    let error = rejected_until_deadline(beat).await;
    assert_eq!((error.code(), error.had_no_effect()), (Code::ResourceExhausted, true), "{error}");
}

#[tokio::test]
async fn transient_errors_are_retried() {
    let catalog = Catalog::new("c1");
    let nodes = two(&catalog).await;
    let codes = ["OVERLOADED", "NOT_READY", "UNKNOWN_OUTCOME"];
    nodes.iter().for_each(|node| node.set(|settings| settings.refusals = codes.map(refusal).into()));
    let pipeline = pipeline([nodes[0].url(), nodes[1].url()], Duration::from_secs(15));
    register(&pipeline).await.expect("a retry succeeds");
    let idempotency_keys = catalog.idempotency_keys();
    assert!(
        idempotency_keys.len() > 2 && idempotency_keys.iter().all(|key| *key == idempotency_keys[0]),
        "{idempotency_keys:?}"
    );

    // The pipeline fails over from a node that cannot serve.
    let catalog = Catalog::new("c2");
    let nodes = two(&catalog).await;
    nodes[0].set(|settings| settings.refusal = Some(refusal("NO_LEADER")));
    let pipeline = self::pipeline([nodes[0].url(), nodes[1].url()], Duration::from_secs(15));
    assert_eq!(register(&pipeline).await.expect("the other serves"), 2);
    assert!(nodes[0].settings().pipeline_calls > 0, "the first node was tried first");
}

/// After a few rejections, the pipeline tries a node that may have capacity.
#[tokio::test]
async fn fails_over_from_an_overloaded_node() {
    for code in ["OVERLOADED", "DISK_FULL"] {
        let catalog = Catalog::new("c1");
        let nodes = two(&catalog).await;
        nodes[0].set(|settings| settings.refusal = Some(refusal(code)));
        let pipeline = pipeline([nodes[0].url(), nodes[1].url()], Duration::from_secs(15));
        assert_eq!(register(&pipeline).await.expect("the second node has capacity"), 2, "{code}");
        assert!(
            nodes[0].settings().pipeline_calls > 1,
            "{code}: the write is first retried on the same node"
        );
    }
}

/// The client's reason applies to every pipeline write that does not specify one.
#[tokio::test]
async fn pipeline_uses_the_clients_reason() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let client = Client::connect([node.url()]).expect("a client");
    let pipeline = client.because("deploy 7").pipeline();
    register(&pipeline).await.expect("registered");
    let own = WriteOptions { why: "by hand".to_owned(), ..Default::default() };
    within_deadline("a response", pipeline.register(&Instance::new("pay", "h", 80), own))
        .await
        .expect("registered");
    within_deadline("a response", pipeline.set_status("pay-h-80", flux::Status::Draining, None))
        .await
        .expect("marked");
    within_deadline("a response", pipeline.deregister("pay-h-80", None)).await.expect("gone");
    assert_eq!(catalog.reasons(), ["deploy 7", "by hand", "deploy 7", "deploy 7"]);
    register(&client.pipeline()).await.expect("registered");
    assert_eq!(catalog.reasons().last().map(String::as_str), Some(""));
}

/// An oversized message would end the stream and disrupt all other calls.
#[tokio::test]
async fn oversized_call_is_rejected_without_breaking_the_stream() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    let front = Middlebox::before(node.address, Mode::Pass).await;
    let pipeline = pipeline([front.url.clone()], Duration::from_secs(5));
    register(&pipeline).await.expect("registered");
    let connections = front.connections();
    let mut instance = Instance::new("pay", "h", 81);
    instance.metadata.insert("notes".into(), "x".repeat(2 << 20));
    let refused = within_deadline("a response", pipeline.register(&instance, WriteOptions::default())).await;
    let refused = refused.expect_err("it is too long");
    assert!(refused.code() == Code::InvalidArgument && refused.had_no_effect(), "{refused}");
    assert!(refused.to_string().contains("shorten its fields"), "{refused}");
    register(&pipeline).await.expect("registered");
    assert_eq!(front.connections(), connections, "the stream stays open");
}

/// Leases are renewed even when unanswered writes fill the pipeline's write capacity.
#[tokio::test]
async fn heartbeats_do_not_wait_behind_writes() {
    let catalog = Catalog::new("c1");
    let node = Node::start(&catalog).await;
    catalog.put("pay-1");
    node.set(|settings| settings.drop_register_responses = true);
    let pipeline = pipeline([node.url()], Duration::from_secs(60));
    let instance = Instance::new("pay", "h", 80);
    let writes = join_all((0..600).map(|_| pipeline.register(&instance, WriteOptions::default())));
    tokio::select! {
        biased;
        _ = writes => panic!("the writes must stay unanswered"),
        beat = within_deadline("a renewed lease", pipeline.heartbeat("pay-1", 0)) => {
            assert!(beat.expect("answered").value);
        }
    }
}

/// A node that never answers one call, while answering others, costs at most half of the call timeout.
#[tokio::test]
async fn fails_over_when_a_call_gets_no_response() {
    let catalog = Catalog::new("c1");
    let nodes = two(&catalog).await;
    nodes[0].set(|settings| settings.drop_register_responses = true);
    let pipeline = pipeline([nodes[0].url(), nodes[1].url()], Duration::from_secs(1));
    let (stop, mut stopped) = oneshot::channel::<()>();
    let beats = pipeline.clone();
    let traffic = tokio::spawn(async move {
        while stopped.try_recv().is_err() {
            let _ = beats.heartbeat("pay-h-80", 0).await; // fails when the stream is replaced
        }
    });
    let node = within_deadline("the other node", async {
        loop {
            // On a slow machine, the remaining half may be too short. The next call starts on the second node.
            if let Ok(node) = register(&pipeline).await {
                break node;
            }
        }
    })
    .await;
    assert_eq!(node, 2);
    stop.send(()).expect("the heartbeat task is running");
    traffic.await.expect("the heartbeat task ends");
}

#[tokio::test]
async fn fails_over_when_the_stream_does_not_open() {
    let catalog = Catalog::new("c1");
    let nodes = two(&catalog).await;
    let front = Middlebox::before(nodes[0].address, Mode::Blackhole).await;
    let pipeline = pipeline([front.url.clone(), nodes[1].url()], Duration::from_millis(900));
    let node = within_deadline("the other node", async {
        loop {
            match register(&pipeline).await {
                Ok(node) => break node,
                Err(error) => {
                    assert!(error.had_no_effect() || nodes[1].settings().pipeline_calls > 0, "{error}")
                }
            }
        }
    })
    .await;
    assert_eq!(node, 2);
}

/// The deadline passes while connecting to the second of two unresponsive nodes. The next call must start on the third.
#[tokio::test]
async fn node_that_missed_the_deadline_is_tried_last() {
    let catalog = Catalog::new("c1");
    let nodes = two(&catalog).await;
    let mute = [
        Middlebox::before(nodes[0].address, Mode::Blackhole).await,
        Middlebox::before(nodes[0].address, Mode::Blackhole).await,
    ];
    let limit = Duration::from_millis(600);
    within_deadline("a call that begins at the third", async {
        loop {
            let pipeline = pipeline([mute[0].url.clone(), mute[1].url.clone(), nodes[1].url()], limit);
            let calls = async {
                if register(&pipeline).await.is_ok() {
                    return None; // the third node responded in time, which is not the case under test
                }
                let before = mute.each_ref().map(Middlebox::connections);
                Some(
                    register(&pipeline).await.is_ok()
                        && mute.each_ref().map(Middlebox::connections) == before,
                )
            };
            // A stall lets the nodes' cooldown expire, so only a stall repeats the attempt.
            tokio::select! {
                biased;
                () = stall() => {}
                began_at_third = calls => if let Some(began_at_third) = began_at_third {
                    assert!(began_at_third, "the second call tried an unresponsive node first");
                    break;
                }
            }
        }
    })
    .await;
}

/// Returns once this thread has been kept from running for about 100 ms.
async fn stall() {
    loop {
        let began = Instant::now();
        tokio::time::sleep(Duration::from_millis(10)).await;
        if began.elapsed() > Duration::from_millis(100) {
            return;
        }
    }
}
