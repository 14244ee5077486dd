//! Runs `registryctl` in the test's process.

use serde_json::Value;
use tokio_util::sync::CancellationToken;

/// The result of one `registryctl` run.
#[derive(Debug)]
pub struct Output {
    pub code: u8,
    pub out: String,
    pub err: String,
}

impl Output {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|_| panic!("stdout is not JSON: {self:?}"))
    }

    /// Asserts the exit code, and that stderr contains `message`.
    #[track_caller]
    pub fn expect(self, code: u8, message: &str) -> Output {
        assert!(
            self.code == code && self.err.contains(message),
            "expected exit code {code} and {message:?}: {self:?}"
        );
        self
    }
}

/// Runs registryctl against these endpoints.
pub async fn ctl(endpoints: &str, args: &[&str]) -> Output {
    ctl_until(endpoints, args, CancellationToken::new()).await
}

pub async fn ctl_until(endpoints: &str, args: &[&str], stop: CancellationToken) -> Output {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let line = [&["registryctl", "--endpoints", endpoints], args].concat();
    let code = flux::cli::run(line, &mut out, &mut err, stop).await;
    let text = |bytes| String::from_utf8(bytes).expect("text");
    Output { code, out: text(out), err: text(err) }
}
