//! Records of proxied requests from three sources: the clients, the backends and the balancers' admin API.
//!
//! ```text
//! requests.jsonl             a header, then one line per request, in order of completion
//! received-<instance>.jsonl  the requests that a backend received, written before it responded
//! pools.jsonl                each balancer's endpoints, polled ten times per second
//! ```
//! Times are nanoseconds since the start of the run. Backends record the machine's monotonic clock instead, and the
//! header holds its value at the start.

use std::io::BufRead as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files;
use crate::history::Error;

/// The file of the clients' results.
pub const REQUESTS: &str = "requests.jsonl";
/// The file of the balancers' pool samples.
pub const POOLS: &str = "pools.jsonl";
/// The prefix of the backends' file names.
pub const RECEIVED: &str = "received-";
/// The format this crate writes, and the only one it reads.
pub const FORMAT: &str = "flux-traffic/1";

/// The first line of [`REQUESTS`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Always [`FORMAT`].
    pub format: String,
    /// The machine's monotonic clock at the start of the run, in nanoseconds.
    pub began_ns: u64,
    /// The balancers' names.
    pub balancers: Vec<String>,
    /// The service that the requests are sent to.
    pub service: String,
    /// The offered load in requests per second.
    pub rate: u64,
}

/// The HTTP method of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Method {
    /// Safe to retry.
    Get,
    /// Must be delivered at most once.
    Post,
}

/// How a request ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// A complete response that matches the request.
    Ok,
    /// A status other than 200, or a timeout.
    Refused,
    /// The connection closed during the response.
    BrokeOff,
    /// The connection closed after the request was sent and before the response began.
    Lost,
    /// The response belongs to another request, or echoes a different body.
    Mixed,
}

/// One request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Unique in the run: the client's number, a dash and the request's number.
    pub id: String,
    /// The HTTP method.
    pub method: Method,
    /// The balancer used for the last attempt.
    pub balancer: String,
    /// The time before the first attempt.
    pub begun: u64,
    /// The time after the last attempt.
    pub ended: u64,
    /// The result of the last attempt.
    pub outcome: Outcome,
    /// How many times the client sent the request.
    pub tries: u64,
    /// The backend instance that responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The error, if the request failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// One delivery of a request to a backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The receiving instance.
    pub instance: String,
    /// The time of arrival.
    pub at: u64,
    /// The HTTP method.
    pub method: Method,
    /// The request id.
    pub id: String,
}

/// A sample of a balancer's endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// When the admin request was sent.
    pub time: u64,
    /// When the admin response arrived.
    pub answered: u64,
    /// The balancer's name.
    pub balancer: String,
    /// The balancer's process id. A restarted balancer may start at an older revision.
    pub pid: i32,
    /// The registry revision that the balancer reports.
    pub revision: u64,
    /// The ids of all its endpoints.
    pub known: Vec<String>,
    /// The ids of the endpoints that receive requests.
    pub in_rotation: Vec<String>,
}

/// All traffic records of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traffic {
    /// The first line of [`REQUESTS`].
    pub header: Header,
    /// Requests in order of completion.
    pub requests: Vec<Request>,
    /// Deliveries in no particular order.
    pub received: Vec<Received>,
    /// Pool samples in polling order.
    pub pools: Vec<Pool>,
}

/// A line of a backend's file.
#[derive(Deserialize)]
struct Line {
    at_ns: u64,
    method: Method,
    id: String,
}

impl Traffic {
    /// Reads the traffic records in `dir`. Returns `None` if the run made no proxied requests.
    pub fn read(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(REQUESTS);
        if !path.exists() {
            return Ok(None);
        }
        let mut lines = files::open(&path)?.lines();
        let first = lines.next().transpose()?.unwrap_or_default();
        let header: Header = files::json(REQUESTS, 0, &first)?;
        if header.format != FORMAT {
            let why = format!("{REQUESTS}: format {:?} is not {FORMAT:?}", header.format);
            return Err(Error::Line { line: 1, why });
        }
        let requests = lines.enumerate().map(|(at, line)| files::json(REQUESTS, at + 1, &line?));
        let requests = requests.collect::<Result<_, _>>()?;
        let mut received = Vec::new();
        for (instance, path) in files::named(dir, RECEIVED, ".jsonl")? {
            for line in
                files::json_lines::<Line>(&format!("{RECEIVED}{instance}.jsonl"), files::open(&path)?)?
            {
                let (instance, at) = (instance.clone(), line.at_ns.saturating_sub(header.began_ns));
                received.push(Received { instance, at, method: line.method, id: line.id });
            }
        }
        let pools = files::json_lines(POOLS, files::open(&dir.join(POOLS))?)?;
        Ok(Some(Self { header, requests, received, pools }))
    }
}
