//! Keeps a context's endpoints current while the cluster's nodes are replaced.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use flux_client::Member;
use futures_util::future::LocalBoxFuture;
use tokio::time::timeout;

use super::store::{Store, is_same};
use crate::Session;
use crate::files::user_files::write_file;

/// The most that the update adds to a command.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A node without a leader for this long may have an outdated list.
const AGE_MAX: Duration = Duration::from_secs(3);

/// Updates the context whose CA and endpoints the session uses, if there is one. The command's result does not depend on
/// it, and the directory may be read-only, so failures are ignored.
pub fn refresh<'a>(session: &'a Session<'_>) -> LocalBoxFuture<'a, Option<()>> {
    Box::pin(async move {
        let (store, directory) = (Store::find().ok()?, session.credentials.ca_file.as_deref()?.parent()?);
        let name = directory.file_name()?.to_str().filter(|name| store.directory(name) == directory)?;
        let answer = timeout(TIMEOUT, session.client.members()).await.ok()?.ok()?;
        let stored = store.read(name).ok()?.endpoints;
        if stored == session.endpoints && answer.age <= AGE_MAX {
            update(directory, &stored, &answer.value).ok()?;
        }
        Some(())
    })
}

/// Adds the new members to the stored `endpoints`, removes the former ones, and returns the result. The file `members`
/// tells those from addresses that only the user knows.
pub(super) fn update(directory: &Path, endpoints: &[String], members: &[Member]) -> io::Result<Vec<String>> {
    let has = |urls: &[String], url: &str| urls.iter().any(|own| is_same(own, url));
    let urls: Vec<String> =
        members.iter().map(|member| member.rest.clone()).filter(|url| url.starts_with("https://")).collect();
    let mut all = endpoints.to_vec();
    // A tunnel or a proxy keeps the members out of reach.
    if !urls.iter().any(|url| has(endpoints, url)) || !endpoints.iter().all(|url| url.starts_with("https://"))
    {
        return Ok(all);
    }
    let text = fs::read_to_string(directory.join("members")).unwrap_or_default();
    let former: Vec<String> = text.lines().map(str::to_owned).collect();
    all.retain(|url| has(&urls, url) || !has(&former, url));
    all.extend(urls.iter().filter(|url| !has(endpoints, url)).cloned());
    for (file, old, new) in [("endpoints", endpoints, &all[..]), ("members", &former[..], &urls[..])] {
        if old != new {
            write_file(&directory.join(file), format!("{}\n", new.join("\n")).as_bytes())?;
        }
    }
    Ok(all)
}
