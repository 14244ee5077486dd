//! Commands for a node's directory while no node runs it: `inspect` says what is there and whether it is sound, `recover`
//! makes a new cluster of what one node still has.
//!
//! Both read through `consensus` and `storage` what the running node would read, from a copy, and leave the directory
//! as it is; `recover` builds the new one beside it and swaps the two in one step.

mod recover;
mod show;
#[cfg(test)]
mod tests;

use std::{path::Path, process::ExitCode};

use registry_core::consensus::StoreReport;
use registry_storage::{InspectError, Inspection, inspect_dir};

use crate::cli::{InspectArgs, Output, RecoverArgs};

/// Exit codes, as `sysexits.h` has them.
const EX_USAGE: u8 = 64;
const EX_IOERR: u8 = 74;
const EX_CONFIG: u8 = 78;

/// `registry-node inspect`. Exits with 0 if everything is sound, 78 if anything is not, 64 if there is nothing to look at.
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
        // A reader that has seen enough is no failure of ours.
        if error.kind() != std::io::ErrorKind::BrokenPipe {
            eprintln!("registry-node: cannot write: {error}");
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

/// `registry-node recover`. Exits with 0 if it is done, 64 if `--yes` is missing or the directory is not one of a stopped
/// node, 78 if there is nothing to begin again with, 74 if it could not be done.
pub fn recover(args: &RecoverArgs) -> ExitCode {
    quiet();
    recover::command(args)
}

/// What a directory holds.
struct DirectoryReport {
    files: Vec<(std::path::PathBuf, u64)>,
    format: Option<u32>,
    report: StoreReport,
}

fn found(dir: &Path) -> Result<DirectoryReport, ExitCode> {
    match inspect_dir(dir) {
        Ok(mut inspection) => {
            let files = std::mem::take(&mut inspection.files);
            let format = inspection.format;
            Ok(DirectoryReport {
                files,
                format,
                report: StoreReport::of(Inspection { format, ..inspection }),
            })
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

/// sled panics over some kinds of damage, which is caught and told as a flaw: its own words would only confuse.
fn quiet() {
    std::panic::set_hook(Box::new(|_| ()));
}
