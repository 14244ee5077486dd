//! Recognises conditions that prevent a start but may end without an operator: a file system is not mounted yet, an
//! agent has not written or renewed a file yet, or the clock has not been set.

use std::{fs, io::ErrorKind, path::Path, time::SystemTime};

use flux_tls::{CertificateInfo, Settings, pem};
use registry_core::{access::AccessConfig, config::TlsFiles};

/// Returns whether a TLS file is missing or empty, or holds a certificate that is expired or not yet valid.
pub fn affects_tls(files: &TlsFiles) -> bool {
    let mut certificates = [&files.identity.cert].into_iter().chain(&files.ca).chain(&files.client_ca);
    files.files().iter().any(|path| is_absent(path)) || certificates.any(|path| is_out_of_date(path))
}

/// Returns whether the root token file is missing or empty, or the directory of the audit log is missing.
pub fn affects_access(access: &AccessConfig) -> bool {
    let log_dir =
        access.audit_log.as_deref().and_then(Path::parent).filter(|dir| !dir.as_os_str().is_empty());
    access.root_token_file.as_deref().into_iter().chain(log_dir).any(is_absent)
}

fn is_absent(path: &Path) -> bool {
    match fs::metadata(path) {
        Ok(metadata) => metadata.is_file() && metadata.len() == 0,
        Err(error) => error.kind() == ErrorKind::NotFound && path != Path::new("-"),
    }
}

fn is_out_of_date(path: &Path) -> bool {
    // Reading a pipe would consume it.
    let chain = if path.is_file() { pem::certificates(path).unwrap_or_default() } else { Vec::new() };
    let now = SystemTime::now();
    chain.iter().filter_map(|der| CertificateInfo::parse(der)).any(|info| info.problem(now).is_some())
}
