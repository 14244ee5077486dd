//! Reads the hosts file and resolv.conf, and detects changes to them.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;

use flux_input::file::{self, Streams};
use flux_input::watch::Files;

use super::dns::Dns;

/// Maximum size of a file. Hosts files that block advertising have a few megabytes.
const FILE_MEBIBYTES_MAX: u64 = 64;

/// Where host names are looked up.
#[derive(Clone, Debug)]
pub struct ResolverSettings {
    /// The path of the hosts file.
    pub hosts_file: PathBuf,
    /// The path of resolv.conf.
    pub resolv_conf: PathBuf,
    /// If not empty, the only name servers to ask. The C library is then not used.
    pub name_servers: Vec<SocketAddr>,
}

impl ResolverSettings {
    /// Uses the system's files, and `name_servers` if there are any.
    pub fn system(name_servers: Vec<SocketAddr>) -> ResolverSettings {
        ResolverSettings {
            hosts_file: "/etc/hosts".into(),
            resolv_conf: "/etc/resolv.conf".into(),
            name_servers,
        }
    }
}

/// The sources of addresses, in the order in which they are asked.
pub struct Sources {
    /// The entries of the hosts file, by lower-case name.
    pub hosts: HashMap<String, Vec<SocketAddr>>,
    /// The DNS client, or the reason that there is none.
    pub dns: Result<Dns, String>,
    /// Whether the C library may be asked.
    pub use_system: bool,
}

/// The files from which [`Sources`] are built.
pub struct SourceFiles {
    hosts: TextFile,
    resolv_conf: TextFile,
    name_servers: Vec<SocketAddr>,
}

impl SourceFiles {
    pub fn new(settings: ResolverSettings) -> SourceFiles {
        let file = |path| TextFile { path, seen: None, text: None };
        SourceFiles {
            hosts: file(settings.hosts_file),
            resolv_conf: file(settings.resolv_conf),
            name_servers: settings.name_servers,
        }
    }

    /// Returns the sources on the first call, and whenever a file has changed.
    pub fn read_if_changed(&mut self) -> Option<Sources> {
        (self.hosts.refresh() | self.resolv_conf.refresh()).then(|| Sources {
            hosts: parse_hosts(self.hosts.text.as_deref().unwrap_or_default()),
            dns: Dns::new(self.resolv_conf.text.as_deref().unwrap_or_default(), &self.name_servers),
            use_system: self.name_servers.is_empty(),
        })
    }
}

struct TextFile {
    path: PathBuf,
    /// The state of the file that `text` belongs to, unless the last read failed.
    seen: Option<Files>,
    /// `None` before the first read. A missing file is empty.
    text: Option<String>,
}

impl TextFile {
    /// Reads the file if it may have changed. Returns whether its text has.
    fn refresh(&mut self) -> bool {
        if self.seen.as_mut().is_some_and(|seen| !seen.have_changed()) {
            return false;
        }
        let seen = Files::new([self.path.clone()]);
        let read = file::read(&self.path, FILE_MEBIBYTES_MAX, Streams::Refuse);
        // The process may be out of file descriptors. Keep the text and try again at the next poll.
        let has_failed = read.as_ref().is_err_and(|error| error.kind() != ErrorKind::NotFound);
        self.seen = (!has_failed).then_some(seen);
        if has_failed && self.text.is_some() {
            return false;
        }
        let text = Some(file::text_lossy(&read.unwrap_or_default()));
        std::mem::replace(&mut self.text, text) != self.text
    }
}

/// Parses the format of hosts(5). Like the C library, it skips lines that do not start with an address.
fn parse_hosts(text: &str) -> HashMap<String, Vec<SocketAddr>> {
    let mut hosts: HashMap<String, Vec<SocketAddr>> = HashMap::new();
    for line in text.lines() {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        let Some(Ok(ip)) = words.next().map(str::parse) else { continue };
        for name in words {
            let name = name.trim_end_matches('.').to_ascii_lowercase();
            hosts.entry(name).or_default().push(SocketAddr::new(ip, 0));
        }
    }
    hosts
}
