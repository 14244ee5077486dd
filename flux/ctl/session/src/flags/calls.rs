//! The flags for the settings of internal calls.

use std::time::Duration;

use clap::Args;
use clap::builder::BoolishValueParser;
use flux_client::{Answer, Client, Error, Settings, SettingsChange};
use flux_records::calls::{CallSettings, CallsChange, RESPONSE_TIMEOUT_MS_MAX, RetryOn, check_tcp_port};
use futures_util::future::LocalBoxFuture;

use crate::flags::values::duration;

/// The flags of `service set`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct CallFlags {
    /// Forward this port of every balancer's internal addresses to an internal service that is not HTTP. `none` closes it.
    #[arg(long, value_name = "PORT", group = "settings", value_parser = port_or_none)]
    tcp_port: Option<u16>,
    /// Send the connections of --tcp-port only to instances with this tag, such as a database's primary. `none` selects all.
    #[arg(long, value_name = "TAG", group = "settings", value_parser = tag_or_none)]
    tcp_tag: Option<String>,
    /// How long an internal call waits for its response, up to 24h. `none` leaves that to each balancer's file.
    #[arg(long, value_name = "DURATION", group = "settings", value_parser = response_timeout_ms)]
    response_timeout: Option<u32>,
    /// The failures after which an internal call is retried: `all`, `none`, or some of connect,stale,broke,sick.
    #[arg(long, value_name = "FAILURES", group = "settings")]
    retry: Option<RetryOn>,
    /// Always add the path prefix of an internal call to redirects and cookies. A new --internal turns this on. Give
    /// `--add-prefix=false` for a program that honours X-Forwarded-Prefix.
    #[arg(long, value_name = "BOOL", group = "settings", num_args = 0..=1, default_missing_value = "true")]
    #[arg(value_parser = BoolishValueParser::new(), hide_possible_values = true, require_equals = true)]
    add_prefix: Option<bool>,
}

impl CallFlags {
    /// Returns the change of settings that the flags ask for.
    pub fn change(&self) -> CallsChange {
        CallsChange {
            response_timeout_ms: self.response_timeout,
            retry: self.retry,
            add_prefix: self.add_prefix,
            tcp_port: self.tcp_port,
            tcp_tag: self.tcp_tag.clone(),
        }
    }
}

/// Applies `change`. If that makes `service` internal, it also turns the prefix on, unless someone has chosen.
pub fn store<'a>(
    client: &'a Client,
    service: &'a str,
    mut change: SettingsChange,
) -> LocalBoxFuture<'a, Result<Answer<Settings>, Error>> {
    Box::pin(async move {
        if change.internal == Some(true) && change.calls.add_prefix.is_none() {
            let stored =
                client.service_settings(service).await?.value.services.remove(service).unwrap_or_default();
            if !stored.internal && stored.calls.add_prefix.is_none() {
                change.calls.add_prefix = Some(true);
            }
        }
        client.set_service_settings(service, change).await
    })
}

/// Returns the name and the value of each setting that is not the default.
pub fn describe(calls: &CallSettings) -> Vec<(&'static str, String)> {
    let timeout = humantime::format_duration(Duration::from_millis(calls.response_timeout_ms.into()));
    let all = [
        (calls.tcp_port > 0).then(|| ("TCP PORT", calls.tcp_port.to_string())),
        (!calls.tcp_tag.is_empty()).then(|| ("TCP TAG", calls.tcp_tag.clone())),
        (calls.response_timeout_ms > 0).then(|| ("RESPONSE TIMEOUT", timeout.to_string())),
        (calls.retry != RetryOn::default()).then(|| ("RETRY", calls.retry.to_string())),
        (calls.add_prefix == Some(true) && calls.tcp_port == 0).then(|| ("ADD PREFIX", "yes".to_owned())),
    ];
    all.into_iter().flatten().collect()
}

/// Parses the value of `--tcp-port`.
pub fn port(text: &str) -> Result<u16, String> {
    let number = text.trim().parse().map_err(|_| "expected a port from 1024 to 65535")?;
    check_tcp_port(number).map_err(|why| format!("the port {why}"))
}

fn is_none(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("none")
}

fn port_or_none(text: &str) -> Result<u16, String> {
    if is_none(text) || text == "0" { Ok(0) } else { port(text) }
}

/// Parses a tag. The result is empty for `none`.
pub fn tag_or_none(text: &str) -> Result<String, &'static str> {
    match text {
        _ if is_none(text) => Ok(String::new()),
        _ if text.is_empty() || text.trim() != text => {
            Err("expected a tag without surrounding spaces, or none")
        }
        _ => Ok(text.to_owned()),
    }
}

fn response_timeout_ms(text: &str) -> Result<u32, String> {
    if is_none(text) {
        return Ok(0);
    }
    let ms = u32::try_from(duration(text)?.as_millis())
        .ok()
        .filter(|ms| (1..=RESPONSE_TIMEOUT_MS_MAX).contains(ms));
    ms.ok_or_else(|| "expected 1ms to 24h, or none".to_owned())
}
