//! `snapshot save`.

use std::io::{self, Read, Seek, Write};
use std::path::Path;

use flux_session::files::out_file::OutFile;
use flux_session::{CliError, Session};
use proto::backup::{self, Reader, Summary};

use super::file::{spool, spool_error};

pub(super) async fn run(session: &mut Session<'_>, path: &Path, force: bool) -> Result<(), CliError> {
    // The headers of routes and of health checks may hold credentials.
    let out = OutFile::prepare(path, force, 0o600).await?;
    if out.is_terminal() {
        return Err(CliError::Usage {
            what: "a backup is binary, so it is not written to a terminal".to_owned(),
            hint: "redirect the output, or give a file name, such as registry.snapshot".to_owned(),
        });
    }
    let (name, is_stdout) = (path.display().to_string(), matches!(out, OutFile::Stdout));
    if is_stdout && session.output.json {
        session.log(&format!(
            "warning: -o json has no effect with {name}, because standard output has the backup"
        ));
    }
    let failed = |error: io::Error| CliError::Other(format!("cannot write the backup to {name}: {error}"));
    let summary = match out {
        OutFile::File(mut new) => {
            let summary = download(session, new.file(), failed).await?;
            new.commit(&[]).map_err(failed)?;
            summary
        }
        stream => {
            if force {
                session
                    .log(&format!("warning: --force has no effect with {name}, which is not a regular file"));
            }
            let mut copy = spool();
            let summary = download(session, &mut copy, |error| failed(spool_error(error))).await?;
            copy.rewind().map_err(failed)?;
            stream.copy(session, copy).await.map_err(failed)?;
            summary
        }
    };
    if is_stdout {
        let Summary { head, records, .. } = summary;
        session.log(&format!(
            "saved {records} instances of cluster {} at revision {}",
            head.cluster_id, head.revision
        ));
        return Ok(());
    }
    session.print(&session.output.backup(&name, &summary))
}

/// Downloads a backup into the empty `file`, and verifies it.
pub async fn download(
    session: &Session<'_>,
    file: &mut (impl Read + Write + Seek),
    failed: impl Fn(io::Error) -> CliError,
) -> Result<Summary, CliError> {
    let (what, hint) = ("cannot save the backup", "nothing was saved; run the command again");
    let interrupted = |error| CliError::Call { what: what.to_owned(), error, hint: hint.to_owned() };
    let mut chunks = session.client.backup().await.map_err(|error| CliError::call(what, error))?;
    while let Some(chunk) = chunks.next().await {
        file.write_all(&chunk.map_err(interrupted)?).map_err(&failed)?;
    }
    file.rewind().map_err(&failed)?;
    // The stream can end early without an error.
    match Reader::open(file).and_then(Reader::finish) {
        Ok((summary, _)) => Ok(summary),
        Err(backup::Error::Io(error)) => Err(failed(error)),
        Err(damaged) => Err(CliError::TimedOut {
            what: format!("the downloaded backup is incomplete or corrupt: {damaged}"),
            hint: hint.to_owned(),
        }),
    }
}
