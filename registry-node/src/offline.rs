//! Commands for the directory of a stopped node. `inspect` reports its contents and any corruption. `recover` creates a
//! new cluster from the data of one node.
//!
//! Both read a copy of the store through `consensus` and `storage`, as a running node would, and leave the original
//! unchanged. `recover` builds the new directory beside the old one and swaps the two atomically.

mod recover;
mod show;
#[cfg(test)]
mod tests;

use std::{path::Path, process::ExitCode};

use registry_core::consensus::StoreReport;
use registry_storage::{InspectError, StoreKind, inspect_dir};

use crate::{
    cli::{InspectArgs, Output, RecoverArgs},
    exit_code::{EX_CONFIG, EX_IOERR, EX_USAGE},
};

/// `registry-node inspect`. Exits with 0 if the store is intact, 78 if it is damaged, and 64 if there is no store or it
/// is in use.
pub fn inspect(args: &InspectArgs) -> ExitCode {
    quiet();
    let found = match found(&args.dir) {
        Ok(found) => found,
        Err(code) => return code,
    };
    let printed = match (args.log, args.catalog, args.output) {
        (true, _, _) => show::log(&found.report),
        (_, true, _) => show::catalog(&found.report),
        (_, _, Output::Json) => show::json(&args.dir, &found),
        (_, _, Output::Text) => show::text(&args.dir, &found),
    };
    if let Err(error) = printed {
        // A closed pipe, as with `| head`, is not an error.
        if error.kind() != std::io::ErrorKind::BrokenPipe {
            eprintln!("registry-node: cannot write the output: {error}");
            return ExitCode::from(EX_IOERR);
        }
    }
    if found.report.corruptions.is_empty() {
        return ExitCode::SUCCESS;
    }
    if args.log || args.catalog {
        for corruption in &found.report.corruptions {
            eprintln!("registry-node: damaged: {}: {}", corruption.location, corruption.what);
        }
    }
    ExitCode::from(EX_CONFIG)
}

/// `registry-node recover`. Exits with 0 on success, 64 if `--yes` is missing or the directory is not that of a stopped
/// node, 78 if there is nothing to recover, and 74 on an I/O error.
pub fn recover(args: &RecoverArgs) -> ExitCode {
    quiet();
    recover::command(args)
}

/// The contents of a node directory.
struct DirectoryReport {
    files: Vec<(std::path::PathBuf, u64)>,
    format: Option<u32>,
    log_store: Option<StoreKind>,
    report: StoreReport,
}

fn found(dir: &Path) -> Result<DirectoryReport, ExitCode> {
    match inspect_dir(dir) {
        Ok(mut inspection) => {
            let files = std::mem::take(&mut inspection.files);
            let (format, log_store) = (inspection.format, inspection.log_store);
            Ok(DirectoryReport { files, format, log_store, report: StoreReport::of(inspection) })
        }
        Err(error) => {
            let source =
                std::error::Error::source(&error).map_or(String::new(), |source| format!(": {source}"));
            eprintln!("registry-node: {error}{source}");
            Err(ExitCode::from(match error {
                InspectError::Io { .. } => EX_IOERR,
                InspectError::Held { .. } | InspectError::None { .. } => EX_USAGE,
            }))
        }
    }
}

/// Suppresses panic messages. sled panics on some kinds of damage, and those panics are caught and reported as
/// corruption.
fn quiet() {
    // The hook is global, and would hide the message of every test that fails.
    if !cfg!(test) {
        std::panic::set_hook(Box::new(|_| ()));
    }
}
