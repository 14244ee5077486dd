//! What lets `services`, `doctor` and `restart` notice that a host is not set up as its operator believes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use flux_session::files::dotenv::{self, ByName};
use flux_session::host::layout::SEALING_KEY;
use flux_session::registry::digests::{self, Setup};

use super::Service;
use crate::config::service_files::{checksum_line, user_part};
use crate::remote::protocol::DigestKey;
use crate::system::unit_syntax::assignments;

impl Service<'_> {
    /// Returns the service's key. A host without a balancer has only the one that `--on` has brought.
    pub(super) fn digest_key(&self) -> Option<DigestKey> {
        let sealing = self.layout.read(SEALING_KEY).ok().flatten().unwrap_or_default();
        if let Some(secret) = sealing.lines().map(str::trim).find(|it| !it.is_empty() && !it.starts_with('#'))
        {
            return Some(DigestKey { is_derived: true, key: digests::key(secret, self.name) });
        }
        let found = assignments(&self.layout.read(&self.env).ok()??)
            .into_iter()
            .find(|it| it.name == digests::VARIABLE);
        Some(DigestKey { is_derived: false, key: Setup::parse(&found?.value)?.key })
    }

    /// Describes each file of `--env-file` that no longer has the variables that `install` has copied from it.
    pub(super) fn edited_originals(&self) -> Vec<String> {
        let read = |path: &str| self.layout.read(path).ok().flatten().unwrap_or_default();
        let (env, copy) = (read(&self.env), read(&self.variables));
        // The service's user owns the copy, and must not choose the files that root reads.
        if !env.contains(&checksum_line(&user_part(&env).unwrap_or_default(), &copy)) {
            return Vec::new();
        }
        let stored = dotenv::parse(&copy, &ByName::new()).unwrap_or_default();
        let is_edited = |source: &str, path: &Path| {
            // The file may refer to the variables of the others.
            let Some(now) = path.is_file().then(|| dotenv::read(path, &stored).ok()).flatten() else {
                return false;
            };
            let mut now: BTreeMap<_, _> = now.into_values().map(|it| (it.name, it.value)).collect();
            // Another file or a flag may have overridden a variable.
            let differs = stored
                .values()
                .any(|it| now.remove(&it.name).as_ref() != Some(&it.value) && it.comment == source);
            differs || !now.is_empty()
        };
        let sources = BTreeSet::from_iter(stored.values().map(|it| it.comment.as_str()));
        let edited = sources.into_iter().filter_map(|source| {
            let path: String = serde_json::from_str(source.strip_prefix("from ")?).ok()?;
            is_edited(source, Path::new(&path)).then_some(path)
        });
        edited
            .map(|path| {
                format!("{path} has changed, but {} keeps its copy until you repeat `install`", self.name)
            })
            .collect()
    }
}
