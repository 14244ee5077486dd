//! An open-loop load generator. Requests start on schedule even if earlier ones are unfinished, so stalls are visible.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use http_body_util::{BodyExt as _, Empty};
use hyper::{Request, body::Bytes};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use tokio::time::MissedTickBehavior;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::support::{TIMEOUT, eventually};

/// Request timeout. It is longer than any that a real client would accept.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A load that is never stopped ends after this time.
const LOAD_MAX: Duration = Duration::from_secs(120);

/// One request and its outcome.
#[derive(Clone, Debug)]
pub struct Sample {
    pub at: Instant,
    pub took: Duration,
    pub via: String,
    pub outcome: Outcome,
}

#[derive(Clone, Debug)]
pub enum Outcome {
    /// A successful response, with the id of the instance that sent it.
    Success(String),
    /// The response headers arrived, but the body was truncated.
    Truncated(String),
    Failed(String),
}

impl Sample {
    pub fn instance(&self) -> Option<&str> {
        match &self.outcome {
            Outcome::Success(instance) => Some(instance),
            _ => None,
        }
    }
}

/// A running load on several URLs.
pub struct Load {
    samples: Arc<Mutex<Vec<Sample>>>,
    stop: CancellationToken,
    tasks: TaskTracker,
    begun: Instant,
    per_second: u32,
    urls: usize,
}

impl Load {
    /// Sends `per_second` GET requests per second to each of `urls`, alternating between new and keep-alive
    /// connections.
    pub fn start(urls: &[String], per_second: u32) -> Load {
        let load = Load {
            samples: Arc::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            begun: Instant::now(),
            per_second,
            urls: urls.len(),
        };
        for url in urls {
            let (samples, tasks) = (load.samples.clone(), load.tasks.clone());
            let generator = generate(format!("{url}/"), per_second, samples, tasks);
            load.tasks.spawn(load.stop.clone().run_until_cancelled_owned(generator));
        }
        load
    }

    /// Returns the requests that have finished so far.
    pub fn samples(&self) -> Vec<Sample> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits until another `seconds` worth of requests have finished.
    pub async fn run_for(&self, seconds: u32) {
        let more = (seconds * self.per_second) as usize * self.urls;
        let enough = self.samples().len() + more;
        let within = TIMEOUT + Duration::from_secs(seconds.into());
        eventually("enough requests have finished", within, async || {
            (self.samples().len() >= enough).then_some(())
        })
        .await;
    }

    /// Stops the load, waits for in-flight requests and returns all requests. Panics if the rate was too low.
    pub async fn finish(self) -> Vec<Sample> {
        self.stop.cancel();
        let lasted = self.begun.elapsed();
        self.tasks.close();
        self.tasks.wait().await;
        let samples = self.samples();
        let promised = lasted.as_secs_f64() * f64::from(self.per_second) * self.urls as f64;
        assert!(
            samples.len() as f64 >= promised * 0.9 - 10.0,
            "only {} requests in {lasted:?}",
            samples.len()
        );
        samples
    }
}

async fn generate(url: String, per_second: u32, samples: Arc<Mutex<Vec<Sample>>>, tasks: TaskTracker) {
    let kept = Client::builder(TokioExecutor::new()).build_http();
    let mut clock = tokio::time::interval(Duration::from_secs(1) / per_second);
    clock.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let end = Instant::now() + LOAD_MAX;
    let mut number = 0_u64;
    while Instant::now() < end {
        clock.tick().await;
        number += 1;
        let client = if number.is_multiple_of(2) { kept.clone() } else { once() };
        let (url, samples) = (url.clone(), samples.clone());
        tasks.spawn(async move {
            let at = Instant::now();
            let outcome = tokio::time::timeout(REQUEST_TIMEOUT, send(client, &url)).await;
            let outcome = outcome.unwrap_or_else(|_| Outcome::Failed("timeout".into()));
            let sample = Sample { at, took: at.elapsed(), via: url, outcome };
            samples.lock().unwrap_or_else(PoisonError::into_inner).push(sample);
        });
    }
}

type Http = Client<HttpConnector, Empty<Bytes>>;

fn once() -> Http {
    Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build_http()
}

async fn send(client: Http, url: &str) -> Outcome {
    let request = Request::get(url).body(Empty::new()).expect("a valid request");
    let answer = match client.request(request).await {
        Ok(answer) => answer,
        Err(error) => return Outcome::Failed(format!("{error:?}")),
    };
    let status = answer.status();
    let body = match answer.into_body().collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return Outcome::Truncated(error.to_string()),
    };
    let json: Option<serde_json::Value> = serde_json::from_slice(&body).ok();
    match json.as_ref().and_then(|json| json.get("instance")?.as_str()) {
        Some(instance) if status == 200 => Outcome::Success(instance.to_owned()),
        _ => Outcome::Failed(format!("{status} {}", String::from_utf8_lossy(&body))),
    }
}

/// Panics unless every request succeeded. `allow_truncated` allows truncated bodies.
pub fn assert_none_failed(during: &str, samples: &[Sample], allow_truncated: bool) {
    let bad = |sample: &&Sample| match sample.outcome {
        Outcome::Success(_) => false,
        Outcome::Truncated(_) => !allow_truncated,
        Outcome::Failed(_) => true,
    };
    let failed: Vec<&Sample> = samples.iter().filter(bad).collect();
    let begun = samples.iter().map(|sample| sample.at).min();
    let line = |sample: &&Sample| {
        let at = begun.map_or(Duration::ZERO, |begun| sample.at - begun);
        let how = match &sample.outcome {
            Outcome::Success(instance) => format!("served by {instance}"),
            Outcome::Truncated(why) => format!("truncated: {why}"),
            Outcome::Failed(why) => format!("failed: {why}"),
        };
        format!("{at:?} {} after {:?} {how}", sample.via, sample.took)
    };
    let first: Vec<String> = failed.iter().take(10).map(line).collect();
    assert!(
        failed.is_empty(),
        "{during}: {} of {} failed\n{}",
        failed.len(),
        samples.len(),
        first.join("\n")
    );
    let slowest = samples.iter().map(|sample| sample.took).max().unwrap_or_default();
    println!("{during}: {} requests, none failed, slowest {slowest:?}", samples.len());
}
