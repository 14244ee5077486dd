//! The `hosts reloaded` command, which is the last step of a server's `systemctl reload`.

use flux_runtime::reload_result;
use flux_session::CliError;

pub(crate) async fn run(pid: u32) -> Result<(), CliError> {
    match reload_result::ask(pid).await {
        Ok(None) => Ok(()),
        Ok(Some(problem)) => Err(CliError::Other(problem)),
        Err(error) => Err(CliError::Other(format!("cannot read the result of the reload: {error}"))),
    }
}
