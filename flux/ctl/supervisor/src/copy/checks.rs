//! The checks of a deploy: a new copy must serve the pages that an old one serves. No body or `Location` leaves the host.

mod visit;

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use flux_client::{Client, Instance};
use flux_plan::Comparison;
use flux_probe::Failure;
use flux_records::supervision::Checks;
use futures_util::future::{LocalBoxFuture, join_all};
use http::{HeaderMap, HeaderValue, header};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use self::visit::Visit;
use crate::copy::health::Check;

/// How long one page may take with its redirects. A program's first request may load all its code.
pub(crate) const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// A page that takes this long may be waiting for a call to its own service.
const STALL_TIME: Duration = Duration::from_secs(1);

/// For how long a new copy that fails a check gets further attempts.
const RETRY_TIME: Duration = Duration::from_secs(10);

/// The pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The attempts of the old copy. One passing fault of it must not excuse the new one.
const OLD_ATTEMPTS: usize = 3;

const REDIRECTS_MAX: usize = 5;

/// What a new copy is compared with.
#[derive(Clone)]
pub(crate) enum Old {
    Absent,
    Running(Rc<Check>),
    /// It has not responded to its health check for as long as a page may take.
    Hung,
    Stopped(Rc<Baseline>),
    /// It has stopped, and an earlier supervisor had its responses. Every page is taken to have worked.
    Lost,
}

/// How a copy responded before it was stopped.
pub(crate) struct Baseline {
    version: String,
    results: Vec<(Visit, Result<(), Flaw>)>,
}

#[derive(Clone)]
enum Flaw {
    Status(u16),
    Loop,
    Timeout,
    Other(String),
}

impl Flaw {
    /// Returns whether the program has failed. An API that has no page at `/` responds with 404, and works.
    fn is_outage(&self) -> bool {
        matches!(self, Flaw::Status(500..) | Flaw::Timeout | Flaw::Other(_))
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Flaw::Status(status) => write!(f, "got {status}"),
            Flaw::Loop => write!(f, "got a redirect loop, or more than {REDIRECTS_MAX} redirects"),
            Flaw::Timeout => write!(f, "got no response within {} s", PAGE_TIMEOUT.as_secs()),
            Flaw::Other(what) => write!(f, "failed ({what})"),
        }
    }
}

impl Old {
    /// Takes the baseline of a running copy.
    pub async fn measure(self, client: &Client, checks: &Checks) -> Old {
        let Old::Running(copy) = &self else { return self };
        let visits = visits(client, copy, checks).await;
        let results = join_all(visits.iter().map(|visit| fetch_from_old(copy, visit))).await;
        let results = visits.into_iter().zip(results).collect();
        Old::Stopped(Rc::new(Baseline { version: copy.version().to_owned(), results }))
    }

    /// Returns the end of a sentence if the old copy does better than the `flaw` of the new one, and otherwise why it is no
    /// measure.
    async fn does_better(&self, visit: &Visit, new: &Check, flaw: &Flaw) -> Result<String, String> {
        let absent = || "no old copy runs on this host".to_owned();
        let (version, result) = match self {
            Old::Absent => return Err(absent()),
            Old::Hung => return Err("the old copy hangs".to_owned()),
            Old::Lost => {
                return Ok("and the old copy's responses were lost when its supervisor restarted".to_owned());
            }
            Old::Running(copy) => (copy.version(), Box::pin(fetch_from_old(copy, visit)).await),
            Old::Stopped(baseline) => {
                let found = baseline.results.iter().find(|it| it.0 == *visit).ok_or_else(absent)?;
                (baseline.version.as_str(), found.1.clone())
            }
        };
        let name = if ["", new.version()].contains(&version) { "the old copy" } else { version };
        match result {
            Ok(()) => Ok(format!("but {name} passes it")),
            Err(own) if flaw.is_outage() && !own.is_outage() => Ok(format!("but from {name} it {own}")),
            Err(own) => Err(format!("from {name} it {own}")),
        }
    }
}

/// How an instance of another process responded to the default checks, for a change that replaces its supervisor.
pub struct Responses(Old);

impl Responses {
    /// Records how `instance` responds now, for a later comparison.
    pub fn of<'a>(client: &'a Client, instance: &'a Instance) -> LocalBoxFuture<'a, Responses> {
        Box::pin(async move {
            let old =
                check_of(client, instance).await.map_or(Old::Absent, |check| Old::Running(Rc::new(check)));
            Responses(Box::pin(old.measure(client, &Checks::Default)).await)
        })
    }

    /// Fails with the evidence if `instance` does not serve a page that the earlier one did.
    pub fn compare<'a>(
        &'a self,
        client: &'a Client,
        instance: &'a Instance,
        allow_status_change: bool,
    ) -> LocalBoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let Some(new) = check_of(client, instance).await else { return Ok(()) };
            let comparison = Comparison { allow_status_change, ..Comparison::default() };
            Box::pin(compare(client, &new, &self.0, &comparison, None)).await.map(drop)
        })
    }
}

async fn check_of(client: &Client, instance: &Instance) -> Option<Check> {
    let mut check = Check::new(client, instance, Vec::new(), crate::copy::health::over_tcp).ok()?;
    // This finds the form in which it takes requests.
    let _ = Box::pin(check.run(Instant::now())).await;
    check.finish();
    Some(check)
}

/// Returns what could not be checked, or the evidence against the `new` copy. `stalled` is notified if a page is slow.
pub(crate) async fn compare(
    client: &Client,
    new: &Check,
    old: &Old,
    comparison: &Comparison,
    stalled: Option<&Notify>,
) -> Result<Vec<String>, String> {
    let visits = match old {
        Old::Stopped(baseline) => baseline.results.iter().map(|it| it.0.clone()).collect(),
        _ => visits(client, new, &comparison.checks).await,
    };
    let mut notes = Vec::new();
    // One at a time, so that a server with one thread has the whole timeout for each.
    for visit in &visits {
        notes.extend(Box::pin(compare_page(new, old, visit, comparison.allow_status_change, stalled)).await?);
    }
    Ok(notes)
}

async fn compare_page(
    new: &Check,
    old: &Old,
    visit: &Visit,
    allows_4xx: bool,
    stalled: Option<&Notify>,
) -> Result<Option<String>, String> {
    let (end, mut is_first) = (Instant::now() + RETRY_TIME, true);
    loop {
        let mut page = Box::pin(fetch(new, visit));
        let result = match timeout(STALL_TIME, &mut page).await {
            Ok(result) => result,
            Err(_) => {
                stalled.into_iter().for_each(Notify::notify_one);
                page.await
            }
        };
        let flaw = match result {
            Ok(()) => return Ok(None),
            Err(Flaw::Status(400..=499)) if allows_4xx => return Ok(None),
            Err(flaw) => flaw,
        };
        // A slow first request is no verdict. The old copy is asked again at the end, in case an outage has begun.
        let is_last = !is_first && Instant::now() >= end;
        if is_first || is_last {
            match old.does_better(visit, new, &flaw).await {
                Err(why) => return Ok(Some(format!("not checked: {visit} {flaw}, and {why}"))),
                Ok(evidence) if is_last => {
                    let is_4xx = matches!(flaw, Flaw::Status(400..=499));
                    let remedy =
                        if is_4xx { "; if that is intended, give --allow-status-change" } else { "" };
                    return Err(format!("the check of {visit} {flaw}, {evidence}{remedy}"));
                }
                Ok(_) => is_first = false,
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn visits(client: &Client, copy: &Check, checks: &Checks) -> Vec<Visit> {
    if matches!(checks, Checks::Paths(paths) if paths.is_empty()) {
        return Vec::new();
    }
    let routes = Box::pin(copy.routes(client)).await;
    if *checks == Checks::Default && !copy.speaks_http(!routes.is_empty()) {
        return Vec::new();
    }
    visit::plan(checks, routes, copy.form())
}

async fn fetch_from_old(copy: &Check, visit: &Visit) -> Result<(), Flaw> {
    for _ in 1..OLD_ATTEMPTS {
        match fetch(copy, visit).await {
            Err(Flaw::Status(429 | 500..) | Flaw::Other(_)) => sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
    fetch(copy, visit).await
}

/// Requests a page as a browser would, with its redirects and their cookies.
async fn fetch(copy: &Check, visit: &Visit) -> Result<(), Flaw> {
    let follow = async {
        let (mut path, mut cookies) = (visit.target(), BTreeMap::<String, String>::new());
        for _ in 0..=REDIRECTS_MAX {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT, HeaderValue::from_static("text/html,*/*;q=0.8"));
            let jar = Vec::from_iter(cookies.values().map(String::as_str)).join("; ");
            if let Some(jar) = HeaderValue::try_from(jar).ok().filter(|jar| !jar.is_empty()) {
                headers.insert(header::COOKIE, jar);
            }
            let failed = |failure: Failure| Flaw::Other(failure.to_string());
            let (head, next) = copy.get(visit.form(), &path, headers).await.map_err(failed)?;
            for line in head.headers.get_all(header::SET_COOKIE).iter().filter_map(|it| it.to_str().ok()) {
                let pair = line.split(';').next().unwrap_or_default();
                cookies.insert(pair.split('=').next().unwrap_or_default().to_owned(), pair.to_owned());
            }
            match (head.status.as_u16(), next.and_then(|next| visit.redirected(&next))) {
                (status @ 400.., _) => return Err(Flaw::Status(status)),
                (_, Some(next)) => path = next,
                (_, None) => return Ok(()),
            }
        }
        Err(Flaw::Loop)
    };
    timeout(PAGE_TIMEOUT, Box::pin(follow)).await.unwrap_or(Err(Flaw::Timeout))
}
