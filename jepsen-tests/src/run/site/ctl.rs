//! Runs `registryctl`, and reads its results.

use std::io::Write as _;
use std::ops::Range;
use std::path::Path;
use std::process::Stdio;
use std::sync::PoisonError;
use std::time::Duration;

use serde_json::Value;
use tokio::time::timeout;
use tracing::info;

use super::context::Site;
use crate::plan::site::Invocation;
use crate::site_log::{Action, At, COMMAND_TIMEOUT, Command, Deploy, NEW_HOST, Role};

#[cfg(test)]
mod tests;

/// An operator interrupts a command that takes longer than this.
pub(super) const PATIENCE: Duration = Duration::from_nanos(COMMAND_TIMEOUT);

pub(super) struct Output {
    pub during: Range<u64>,
    /// `None` if the command was killed.
    pub exit: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    /// The result of `-o json`, or null.
    pub fn json(&self) -> Value {
        self.stdout.lines().last().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_default()
    }
}

/// Runs `registryctl --root ROOT` at the address of `role`, and kills it when `patience` ends.
pub(super) async fn run_at(
    site: &Site<'_>,
    (role, root): (Role, &Path),
    words: &[impl AsRef<str>],
    patience: Duration,
) -> anyhow::Result<Output> {
    let mut command = tokio::process::Command::from(site.command(role, "registryctl")?);
    command.arg("--root").arg(root).args(["-o", "json"]).args(words.iter().map(AsRef::as_ref));
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let begun = site.log.now();
    let child = command.spawn()?;
    let output = timeout(patience, child.wait_with_output()).await.ok().transpose()?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(Output {
        during: begun..site.log.now(),
        exit: output.as_ref().and_then(|output| output.status.code()),
        stdout: output.as_ref().map(|output| text(&output.stdout)).unwrap_or_default(),
        stderr: output.as_ref().map(|output| text(&output.stderr)).unwrap_or_default(),
    })
}

/// Runs a command as the operator, who has the credentials of the first host.
pub(super) async fn run(
    site: &Site<'_>,
    words: &[impl AsRef<str>],
    patience: Duration,
) -> anyhow::Result<Output> {
    run_at(site, (Role::Operator, &site.root(1)), words, patience).await
}

/// Returns the result of a command that only reads, or the reason why it failed.
pub(super) async fn read(site: &Site<'_>, words: &[&str]) -> anyhow::Result<Value> {
    let output = run(site, words, PATIENCE).await?;
    anyhow::ensure!(output.exit == Some(0), "`{}` failed: {}", words.join(" "), complaint(&output.stderr));
    Ok(output.json())
}

/// Runs a command that may change something, and records it. Returns its exit code.
pub(super) async fn invoke(site: &Site<'_>, invocation: &Invocation) -> anyhow::Result<Option<i32>> {
    let command = execute(site, invocation).await?;
    let exit = command.exit;
    site.log.with(|log| log.commands.push(command));
    Ok(exit)
}

/// Like [`invoke`], but leaves it to the caller to record the command.
pub(super) async fn execute(site: &Site<'_>, invocation: &Invocation) -> anyhow::Result<Command> {
    let Invocation { action, verb, operands, flags, kill_after } = invocation;
    let help = help(site, verb).await?;
    let flags = flags.iter().filter(|flag| mentions(&help, flag.split('=').next().unwrap_or_default()));
    let words: Vec<String> =
        verb.split(' ').map(str::to_owned).chain(operands.iter().chain(flags).cloned()).collect();
    let output = run(site, &words, kill_after.unwrap_or(PATIENCE)).await?;
    let (result, Output { during, exit, stdout, stderr }) = (output.json(), output);
    let line = words.join(" ");
    info!(?exit, "{line}");
    let mut transcript =
        std::fs::File::options().create(true).append(true).open(site.dir.join("operator.log"))?;
    write!(
        transcript,
        "$ {line}  # {} to {}, {exit:?}\n{stderr}{stdout}\n",
        At(during.start),
        At(during.end)
    )?;
    let remarks = remarks(&result).join("; ");
    let is_named = |role: &Role| match role {
        Role::Balancer(host) => mentions(&remarks, &format!("host-{host}")),
        _ => mentions(&remarks, &site.address(*role).to_string()),
    };
    let hosts = (1..=site.layout.hosts).chain([NEW_HOST]);
    let roles = hosts.flat_map(|host| [Role::Balancer(host), Role::Services(host)]);
    let named = roles.filter(is_named).collect();
    let deploy = deploy(&result, |unix_ms| site.log.time_of(unix_ms));
    let message = match (exit, result["reason"].as_str()) {
        (Some(0), _) => remarks,
        (_, Some(reason)) => reason.to_owned(),
        _ => complaint(&stderr),
    };
    // A drain that `minReady` has held back leaves its instance up.
    let action = if result["outcome"] == "budget_not_met" { Action::Other } else { *action };
    Ok(Command { action, words, during, exit, named, deploy, message })
}

pub(super) async fn help(site: &Site<'_>, verb: &'static str) -> anyhow::Result<String> {
    let known = || site.help.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(help) = known().get(verb) {
        return Ok(help.clone());
    }
    let words: Vec<&str> = verb.split(' ').chain(["--help"]).collect();
    let help = run(site, &words, PATIENCE).await?.stdout;
    known().insert(verb, help.clone());
    Ok(help)
}

/// Returns whether `text` has `word`, and not only a longer flag, name or address that starts with it.
fn mentions(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, _)| {
        let rest = &text[at + word.len()..];
        !rest.starts_with(|next: char| next.is_ascii_alphanumeric() || next == '-' && word.starts_with("--"))
    })
}

/// The last line that `registryctl` has written about itself.
pub(super) fn complaint(stderr: &str) -> String {
    let line =
        stderr.lines().rev().find_map(|line| line.strip_prefix("registryctl: ")).or(stderr.lines().next());
    line.unwrap_or_default().chars().take(240).collect()
}

/// Collects the exceptions that a result names: its notes, the lost balancers, and the hosts that have not finished.
fn remarks(result: &Value) -> Vec<String> {
    let list = |value: &'_ Value, key: &str| value[key].as_array().cloned().unwrap_or_default();
    let barrier = if result["barrier"].is_object() { &result["barrier"] } else { result };
    let lost = list(barrier, "lost").into_iter().map(|it| format!("{} is lost", text(&it["name"])));
    let hosts = list(result, "hosts").into_iter().filter(|host| host["state"] != "done");
    let hosts = hosts.map(|host| format!("{} is {}", text(&host["name"]), text(&host["state"])));
    let notes = [list(result, "notes"), list(barrier, "warnings")].concat();
    notes.iter().map(text).chain(lost).chain(hosts).collect()
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Reads the result of a deploy that has ended.
fn deploy(result: &Value, time_of: impl Fn(u64) -> u64) -> Option<Deploy> {
    if result["phase"] != "done" || !matches!(result["outcome"].as_str()?, "promoted" | "rolled_back") {
        return None;
    }
    let stages = result["stages"].as_array()?;
    let start = |stage: &Value| stage["began_at_ms"].as_u64().map(&time_of);
    let recorded = stages.iter().find(|stage| stage["phase"] == "finishing").or(stages.last())?;
    Some(Deploy {
        from: text(&result["from_version"]),
        to: text(&result["to_version"]),
        began: start(stages.first()?)?,
        promoted: start(recorded).filter(|_| result["outcome"] == "promoted"),
        is_restart: result["restart"] == true,
        is_judged: result["judged"] == true,
        has_standby: result["standby_ms"] != 0,
        stops_first: result["stop_first"] == true,
    })
}
