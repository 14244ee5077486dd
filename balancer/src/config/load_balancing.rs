//! Validates the load-balancing keys: strategy, hashing, zones, outlier detection, request limits and the queue.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use flux_routes::values::balance_factor;

use super::args::Flags;
use super::error::{Error, positive, within};
use super::file::File;
use super::secret;
use crate::control::outlier;
use crate::picker::{HashOn, Queue, Settings, Signer, Strategy};
use crate::pool::{RotationRules, Zones};

/// Default percentage of a zone that must be healthy for it to keep all its traffic. Close to Envoy's 1/1.4.
const ZONE_HEALTHY_PERCENT: u32 = 70;

/// Default for `queue.size`.
const QUEUE_SIZE: usize = 100;

/// Default for `queue.timeout`.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(1);

/// Default for `stickyDrainIdleTimeout`.
const STICKY_DRAIN_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum for `queue.size`. It bounds the memory that waiting requests hold.
const QUEUE_SIZE_MAX: usize = 100_000;

/// Returns the default load-balancing settings.
pub fn settings(flags: &Flags, file: &File, warnings: &mut Vec<String>) -> Result<Settings, Error> {
    let strategy = flags.strategy.or(file.strategy).unwrap_or(Strategy::Adaptive);
    let queue = file.queue.as_ref();
    let size = queue.and_then(|q| q.size).unwrap_or(QUEUE_SIZE);
    if file.sticky_drain_idle_timeout.is_some() && file.sticky_while_draining.is_none() {
        warnings.push("stickyDrainIdleTimeout has no effect without stickyWhileDraining: true".into());
    }
    if file.zone_healthy_min.is_some() && flags.zone.is_none() && file.zone.is_none() {
        warnings.push("zoneHealthyMin has no effect without zone or --zone".into());
    }
    let timeout = queue.and_then(|q| q.timeout).map_or(QUEUE_TIMEOUT, |s| s.0);
    Ok(Settings {
        strategy,
        hash_on: file.hash_on.clone().map_or(HashOn::ClientIp, |key| key.0),
        balance: file.hash_balance_factor.map(balance_factor).transpose().map_err(Error::Value)?,
        requests_max: match file.max_requests_per_endpoint {
            None => u32::MAX,
            Some(n) => within("maxRequestsPerEndpoint", n, 1, 1_000_000)?,
        },
        queue: Queue {
            size: within("queue.size", size, 0, QUEUE_SIZE_MAX)?,
            timeout: positive("queue.timeout", timeout)?,
        },
        signer: signer(flags, file, warnings)?,
        sticky_drain: sticky_drain(file)?,
    })
}

fn sticky_drain(file: &File) -> Result<Option<Duration>, Error> {
    let timeout = file.sticky_drain_idle_timeout.map_or(STICKY_DRAIN_IDLE_TIMEOUT, |s| s.0);
    let timeout = positive("stickyDrainIdleTimeout", timeout)?;
    Ok(file.sticky_while_draining.unwrap_or(false).then_some(timeout))
}

/// Returns the addresses in `nameServers`.
pub fn name_servers(file: &File) -> Result<Vec<SocketAddr>, Error> {
    let parse = |text: &String| {
        let address = text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, 53)));
        address.ok().filter(|address| address.port() != 0).ok_or_else(|| {
            let fix = "write an IP address with an optional port, such as 10.0.0.2 or 127.0.0.1:8600";
            Error::Value(format!("nameServers has the invalid entry {text:?}; {fix}"))
        })
    };
    file.name_servers.iter().flatten().map(parse).collect()
}

fn signer(flags: &Flags, file: &File, warnings: &mut Vec<String>) -> Result<Option<Arc<Signer>>, Error> {
    let secrets: Vec<String> = match (&flags.sticky_secret, &file.sticky_secret) {
        // A secret from the flag or the environment is used as written.
        (Some(secret), _) => vec![secret.0.clone()],
        (None, Some(secrets)) => secrets
            .iter()
            .map(|text| secret::expand(text, |name| std::env::var(name).ok()))
            .collect::<Result<Vec<String>, String>>()
            .map_err(|e| Error::Value(format!("stickySecret: {e}")))?,
        (None, None) => return Ok(None),
    };
    if secrets.iter().any(|text| secret::is_placeholder(text)) {
        warnings.push(
            "stickySecret looks like a placeholder, but is used as written; write ${NAME} for a variable"
                .into(),
        );
    }
    let signer = Signer::new(&secrets).map_err(|e| Error::Value(format!("stickySecret: {e}")))?;
    Ok(Some(Arc::new(signer)))
}

/// Returns the zone preference and the panic threshold.
pub fn rules(flags: &Flags, file: &File) -> Result<RotationRules, Error> {
    let own = flags.zone.clone().or(file.zone.clone()).filter(|zone| !zone.is_empty());
    let healthy_min =
        within("zoneHealthyMin", file.zone_healthy_min.unwrap_or(ZONE_HEALTHY_PERCENT), 1, 100)?;
    let panic = file.outlier_detection.as_ref().and_then(|o| o.panic_threshold).unwrap_or(0);
    Ok(RotationRules {
        panic_percent: within("outlierDetection.panicThreshold", panic, 0, 100)?,
        zones: own.map(|own| Zones { own, healthy_min_percent: healthy_min }),
    })
}

/// Returns the outlier detection policy.
pub fn outliers(file: &File) -> Result<outlier::Policy, Error> {
    let default = outlier::Policy::default();
    let Some(block) = &file.outlier_detection else { return Ok(default) };
    let window = block.window.map_or(default.window, |s| s.0);
    if window.subsec_nanos() > 0 || !(1..=60).contains(&window.as_secs()) {
        return Err(Error::Value("outlierDetection.window must be whole seconds from 1s to 60s".into()));
    }
    let enabled = block.enabled.unwrap_or(true);
    let number =
        |given: Option<u32>, default: u32| Some(given.unwrap_or(default)).filter(|&n| enabled && n > 0);
    let base = positive("outlierDetection.baseEjection", block.base_ejection.map_or(default.base, |s| s.0))?;
    let max = block.max_ejection.map_or(default.max.max(base), |s| s.0);
    if max < base {
        return Err(Error::Value(
            "outlierDetection.maxEjection must not be shorter than baseEjection".into(),
        ));
    }
    let percent = |key, given: Option<u32>, default| {
        within(&format!("outlierDetection.{key}"), given.unwrap_or(default), 0, 100)
    };
    Ok(outlier::Policy {
        window,
        failures_min: number(block.failures, 5),
        share_min_percent: percent("failureShare", block.failure_share, default.share_min_percent)?,
        consecutive_max: number(block.consecutive_failures, 0),
        compares: enabled,
        base,
        max,
        ejected_max_percent: percent("maxEjected", block.max_ejected, default.ejected_max_percent)?,
    })
}

/// Whether 502, 503 and 504 count as failures.
pub fn counts_gateway_errors(file: &File) -> bool {
    file.outlier_detection.as_ref().and_then(|o| o.gateway_errors).unwrap_or(false)
}
