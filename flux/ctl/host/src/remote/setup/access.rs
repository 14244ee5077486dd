//! What `init --on` keeps on this machine: the cluster's context, and a copy of its backup key.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use flux_client::internal::{self, Secret, Sources, TokenSource};
use flux_session::contexts::{self, Context};
use flux_session::files::user_files;
use flux_session::flags::credentials::authorities;
use flux_session::host::secret;
use flux_session::output::line;
use flux_session::{CliError, Session};
use serde_json::json;

use super::Machines;
use super::plan::Place;
use crate::remote::protocol::{Access, SetupStep, Survey};

/// The most characters of the user's and the machine's name in the name of a token.
const OWNER_CHARACTERS_MAX: usize = 40;

/// Returns whether the machine is of the context's cluster.
pub(super) fn has_cluster(context: &Context, survey: &Survey) -> bool {
    let own = context.credentials.ca_file.as_deref().map(authorities).unwrap_or_default();
    own.iter().any(|authority| survey.authorities.contains(authority))
}

/// Returns the context `name`, or without a name the one that has the machines. Fails if they do not all have one cluster.
pub(super) fn context_of(
    machines: &[(String, Survey)],
    name: Option<&str>,
) -> Result<Option<Context>, CliError> {
    let mut members =
        machines.iter().filter(|(_, survey)| survey.member.is_some() && !survey.authorities.is_empty());
    let first = members.next();
    if let Some((one, own)) = first
        && let Some((other, _)) =
            members.find(|(_, theirs)| !theirs.authorities.iter().any(|it| own.authorities.contains(it)))
    {
        return Err(CliError::Refused {
            what: format!("{one} and {other} belong to different clusters"),
            hint: "remove one from --on, or run `registryctl reset` on it".to_owned(),
        });
    }
    let Some(name) = name else {
        let is_listed = |stored: &String| machines.iter().any(|(destination, _)| destination == stored);
        let has_machines = |context: &Context| match first {
            Some((_, survey)) => has_cluster(context, survey),
            None => context.destinations.values().any(is_listed),
        };
        // Another context of the cluster may have the token of a job.
        return Ok(contexts::all()
            .into_iter()
            .filter(has_machines)
            .min_by_key(|context| context.destinations.is_empty()));
    };
    match (contexts::find(name)?, first) {
        (Some(context), Some((destination, survey))) if !has_cluster(&context, survey) => {
            Err(CliError::Refused {
                what: format!("{destination} belongs to another cluster than the context {name}"),
                hint: "give --context with another name, or remove that host from --on".to_owned(),
            })
        }
        (context, _) => Ok(context),
    }
}

/// Stores the context `name`, and makes the session use it. `node` is the index of a node, and `old` what the context was.
pub(super) async fn store(
    session: &mut Session<'_>,
    machines: &mut Machines,
    places: &[Place],
    node: usize,
    name: String,
    old: Option<Context>,
) -> Result<(), CliError> {
    let mut key_file = None;
    for index in 0..places.len() {
        if let Some(key) = machines.ask::<Option<String>>(session, index, SetupStep::BackupKey).await? {
            let failed = |error| {
                CliError::Other(format!("the cluster runs, but its backup key was not copied: {error}"))
            };
            key_file = Some(store_key(&name, &key).map_err(failed)?);
        }
    }

    let (credentials, mut destinations) =
        old.map(|old| (old.credentials, old.destinations)).unwrap_or_default();
    let token = match &credentials.token {
        Some(TokenSource::File(path)) => fs::read_to_string(path).ok().map(|text| text.trim().to_owned()),
        _ => None,
    };
    let Access { endpoints, ca_pem, token } =
        machines.ask(session, node, SetupStep::Access { token, name: token_name(session)? }).await?;
    for ((destination, _), place) in machines.surveys.iter().zip(places) {
        destinations.retain(|_, stored| stored != destination);
        destinations.insert(place.address, destination.clone());
    }
    let ca = tempfile::NamedTempFile::new().and_then(|file| fs::write(&file, ca_pem).map(|()| file));
    let ca = ca.map_err(|error| CliError::Other(format!("cannot write a temporary file: {error}")))?;
    let credentials = Sources {
        token: Some(TokenSource::Value(Secret(token))),
        ca_file: Some(ca.path().to_owned()),
        ..credentials
    };
    let context = Context { name, endpoints, credentials, destinations };
    contexts::enter(session, &context).await?;

    let Context { name, endpoints, destinations, .. } = context;
    if session.output.json {
        let result =
            json!({"context": name, "endpoints": endpoints, "hosts": destinations, "backup_key": key_file});
        return session.print(&line(&result));
    }
    let key =
        key_file.map(|path| format!("Keep {} safe: no backup opens without that key.\n", path.display()));
    session.print(&format!(
        "Later commands use the context {name}, which has this cluster.\n{}\n",
        key.unwrap_or_default()
    ))
}

/// The file is outside the context and named after the key, so neither `logout` nor a rotation loses a key.
fn store_key(context: &str, key: &str) -> io::Result<PathBuf> {
    let directory = user_files::directory().ok_or(io::ErrorKind::NotFound)?.join("backup-keys");
    DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
    let path = directory.join(format!("{context}-{:.8}.key", secret::hash(key)));
    user_files::write_file(&path, key.as_bytes()).map(|()| path)
}

/// Returns a new name that shows who has the token.
fn token_name(session: &Session<'_>) -> Result<String, CliError> {
    let words = internal::actor(&session.client).split(|c: char| !c.is_ascii_alphanumeric());
    let owner = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-");
    Ok(format!("{owner:.OWNER_CHARACTERS_MAX$}-{}", hex::encode(&secret::random()?[..3])))
}
