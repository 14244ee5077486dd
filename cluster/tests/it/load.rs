//! Open-loop load on the balancers, with a record of every request.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use cluster::internal::load::{self, Client, Failure, open_loop};
use testkit::http::request;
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
    /// The id of the instance that responded.
    pub outcome: Result<String, Failure>,
}

impl Sample {
    pub fn instance(&self) -> Option<&str> {
        self.outcome.as_deref().ok()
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
            load.tasks.spawn(generate(
                format!("{url}/"),
                per_second,
                load.samples.clone(),
                load.stop.clone(),
            ));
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

async fn generate(url: String, per_second: u32, samples: Arc<Mutex<Vec<Sample>>>, stop: CancellationToken) {
    let kept = Client::default();
    let call =
        |nth: u64| send(if nth.is_multiple_of(2) { Client::default() } else { kept.clone() }, url.clone());
    let stop = async { _ = tokio::time::timeout(LOAD_MAX, stop.cancelled()).await };
    // The request timeout bounds the number in flight.
    open_loop(per_second, usize::MAX, stop, call, |load::Sample { at, took, outcome }| {
        let sample = Sample { at, took, via: url.clone(), outcome };
        samples.lock().unwrap_or_else(PoisonError::into_inner).push(sample);
    })
    .await;
}

async fn send(client: Client, url: String) -> Result<String, Failure> {
    let body = client.send(request("GET", &url, &[], ""), REQUEST_TIMEOUT).await?.into_body();
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    json["instance"]
        .as_str()
        .map(str::to_owned)
        .ok_or_else(|| Failure::Other(format!("no instance in {body:?}")))
}

/// Panics unless every request succeeded. `allow_truncated` allows truncated bodies.
pub fn assert_none_failed(during: &str, samples: &[Sample], allow_truncated: bool) {
    let bad = |sample: &&Sample| match sample.outcome {
        Ok(_) => false,
        Err(Failure::Truncated(_)) => !allow_truncated,
        Err(_) => true,
    };
    let failed: Vec<&Sample> = samples.iter().filter(bad).collect();
    let begun = samples.iter().map(|sample| sample.at).min();
    let line = |sample: &&Sample| {
        let at = begun.map_or(Duration::ZERO, |begun| sample.at - begun);
        format!("{at:?} {} after {:?}: {:?}", sample.via, sample.took, sample.outcome)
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
