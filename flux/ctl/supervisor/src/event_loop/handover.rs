//! Replaces the supervisor's own program with `exec`. The process keeps its id, its children and their pipes, so neither the
//! copies nor systemd notice.
//!
//! A failure after the `exec` would end the copies. So the new program first runs as a child, and checks that it can continue.

use std::ffi::{CString, OsString};
use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::rc::Rc;
use std::time::Duration;

use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::unistd::execvpe;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use crate::capture::Frozen;
use crate::container;
use crate::process::child::describe;
use crate::process::family::Family;
use crate::release::Release;
use crate::settings::flags::Run;
use crate::settings::launch::Launch;
use crate::state::inheritance::{Inheritance, failed};
use crate::system::sys::{self, HeldSignals};

/// Holds the process id, a colon and the descriptor of the inheritance.
const VARIABLE: &str = "FLUX_HANDOVER";

/// Why a supervisor has not handed over. It travels as text, because the two sides are of different releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Waiting can end it. The text continues `Refusal::BUSY`.
    Busy(String),
    /// The new program cannot continue with the service, for this reason.
    Rejected(String),
}

impl Refusal {
    const BUSY: &str = "the supervisor is busy";

    pub(crate) fn parse(text: String) -> Refusal {
        match text.strip_prefix(Refusal::BUSY) {
            Some(rest) => Refusal::Busy(rest.to_owned()),
            None => Refusal::Rejected(text),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Busy(rest) => write!(f, "{}{rest}", Refusal::BUSY),
            Refusal::Rejected(why) => f.write_str(why),
        }
    }
}

/// How long the check may take, and how long it tries to reach the registry.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
const REGISTRY_WAIT: Duration = Duration::from_secs(30);

/// Lets the runtime deliver the signals that it has caught, and write the last messages.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// While it exists, the copies' output and the supervisor's signals wait in the kernel, where an `exec` keeps them.
pub(crate) struct Prepared {
    _output: Frozen,
    _signals: HeldSignals,
}

/// Has the new program [`check`] `inheritance`.
pub(crate) async fn prepare(family: &Family, inheritance: &Inheritance) -> Result<Prepared, Refusal> {
    Box::pin(try_new_program(family, inheritance)).await.map_err(Refusal::Rejected)?;
    let _output = family
        .capture
        .freeze()
        .await
        .ok_or_else(|| Refusal::Busy(": nothing reads its output".to_owned()))?;
    let _signals =
        HeldSignals::new().map_err(|error| Refusal::Rejected(format!("cannot block signals: {error}")))?;
    sleep(SETTLE_TIME).await;
    Ok(Prepared { _output, _signals })
}

async fn try_new_program(family: &Family, inheritance: &Inheritance) -> Result<(), String> {
    let mut line: Vec<OsString> = std::env::args_os().collect();
    let at =
        line.iter().skip(1).position(|word| word == "run").ok_or("the process is not `registryctl run`")?;
    line.insert(at + 1, "--check-handover".into());
    let (program, mut command) = (line[0].display(), Command::new(&line[0]));
    command.args(&line[1..]);
    let run = async { timeout(CHECK_TIMEOUT, family.run_helper(command, store(inheritance)?.into())).await? };
    let output = Box::pin(run).await.map_err(|error| format!("cannot run {program}: {error}"))?;
    if !output.status.success() || output.stdout != inheritance.supervisor_id.as_bytes() {
        let errors = String::from_utf8_lossy(&output.stderr);
        let why = errors.lines().find(|line| !line.contains("warning: ")).unwrap_or("it gave no reason");
        return Err(format!("{program} cannot take over, and {}: {why}", describe(output.status)));
    }
    Ok(())
}

/// Reads an inheritance from standard input, and prints its supervisor's id if this program can continue with it.
pub fn check<'a>(session: &'a mut Session<'_>, flags: &'a Run) -> LocalBoxFuture<'a, Result<(), CliError>> {
    Box::pin(async move {
        let inheritance = read(io::stdin()).map_err(failed)?;
        let family = Rc::new(Family::new(None).map_err(failed)?);
        flags.check()?;
        Launch::restore(&inheritance.launch, flags)?;
        for saved in &inheritance.releases {
            let release = Release::restore(&family, saved, flags, &inheritance.supervisor_id)?;
            let Some(image) = release.image.as_ref().filter(|image| saved.is_wanted && image.owns_data())
            else {
                continue;
            };
            let copies = saved.copies.iter();
            let containers = Vec::from_iter(
                copies.filter_map(|copy| Some((copy.container.as_ref()?.name.as_str(), Some(copy.slot)))),
            );
            container::adopt_host_names(image, &containers).await?;
        }
        // The old program may know nodes that have replaced all those of the command line.
        let end = Instant::now() + REGISTRY_WAIT;
        while let Err(error) = Box::pin(session.client.service_settings(&flags.instance.service)).await {
            if Instant::now() >= end || error.is_access_error() {
                return Err(CliError::call("cannot reach the registry", error));
            }
            sleep(SETTLE_TIME).await;
        }
        session.print(&inheritance.supervisor_id)
    })
}

/// Executes this process's command line again. After a failure, nothing has changed.
pub(crate) fn execute(inheritance: &Inheritance, _prepared: Prepared) -> io::Result<!> {
    let file = store(inheritance)?;
    let own = (VARIABLE.into(), format!("{}:{}", std::process::id(), file.as_raw_fd()).into());
    let variables = std::env::vars_os().filter(|(name, _)| name != VARIABLE).chain([own]);
    let variables =
        variables.map(|(name, value)| CString::new([name.into_vec(), value.into_vec()].join(&b'=')));
    let variables = variables.collect::<Result<Vec<_>, _>>()?;
    let line =
        std::env::args_os().map(|word| CString::new(word.into_vec())).collect::<Result<Vec<_>, _>>()?;
    let descriptors = [inheritance.descriptors(), vec![file.as_raw_fd()]].concat();
    let result = (descriptors.iter().try_for_each(|fd| sys::set_inherited(*fd, true)))
        .and_then(|()| execvpe(&line[0], &line, &variables).map_err(io::Error::from));
    descriptors.iter().for_each(|fd| _ = sys::set_inherited(*fd, false));
    result
}

/// Returns what the previous program of this process has left. Call it at most once.
pub(crate) fn receive() -> Result<Option<Box<Inheritance>>, CliError> {
    let (value, prefix) = (std::env::var(VARIABLE).unwrap_or_default(), format!("{}:", std::process::id()));
    let Some(fd) = value.strip_prefix(&prefix).and_then(|fd| fd.parse().ok()) else { return Ok(None) };
    sys::inherit(fd).map(File::from).and_then(read).map(Some).map_err(failed)
}

/// The file is in memory, because it has secrets and the disk may be full.
fn store(inheritance: &Inheritance) -> io::Result<File> {
    let mut file = File::from(memfd_create(c"flux-handover", MFdFlags::MFD_CLOEXEC)?);
    file.write_all(&serde_json::to_vec(inheritance)?)?;
    file.rewind().map(|()| file)
}

fn read(from: impl Read) -> io::Result<Box<Inheritance>> {
    Ok(serde_json::from_str(&io::read_to_string(from)?)?)
}
