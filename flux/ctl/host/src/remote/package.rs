//! `--package`, which brings the Debian package to a machine.
//!
//! A shell script stores and unpacks the package in a temporary directory. The program in it then serves the requests, so a
//! machine can be checked before anything is installed, and whatever release it has.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use flux_session::{CliError, Session};
use proto::registry::v1 as wire;

use super::protocol::Request;
use super::ssh::{self, Connection, Scope};

/// The start of every Debian package.
const MAGIC: &[u8; 21] = b"!<arch>\ndebian-binary";

/// It is one line without single quotes or `!`, so that every login shell passes it on. `$0` is the script itself. dpkg runs
/// scripts below /var/lib, whereas /tmp may be mounted with `noexec`.
const SCRIPT: &str = concat!(
    r#"[ "$(id -u)" = 0 ] || exec sudo -n sh -c "$0" "$0"; set -e; "#,
    r#"d=$(mktemp -d /var/lib/flux-package.XXXXXX); trap "rm -rf $d" EXIT; trap "exit 1" HUP PIPE TERM; "#,
    r#"echo "flux-reply \"$(dpkg --print-architecture)\""; "#,
    r#"head -c BYTES >$d/flux.deb; "#,
    r#"echo "flux-reply [\"$(dpkg-deb -f $d/flux.deb Package)\",\"$(dpkg-deb -f $d/flux.deb Architecture)\"]"; "#,
    r#"read -r go; dpkg-deb -x $d/flux.deb $d; $d/usr/bin/registryctl --version >/dev/null; echo flux-reply null; "#,
    r#"$d/usr/bin/registryctl over-ssh --package $d/flux.deb"#,
);

pub(super) struct Package<'a> {
    path: &'a Path,
    bytes: u64,
}

impl<'a> Package<'a> {
    pub fn open(path: &'a Path) -> Result<Package<'a>, CliError> {
        let invalid = |why: String| CliError::Usage {
            what: format!("cannot use --package {}: {why}", path.display()),
            hint: "give the file flux_VERSION_ARCH.deb that `cluster/deploy/package` has built".to_owned(),
        };
        let file = File::open(path).map_err(|error| invalid(error.to_string()))?;
        let mut start = [0; MAGIC.len()];
        if file.read_exact_at(&mut start, 0).is_err() || start != *MAGIC {
            return Err(invalid("it is not a Debian package".to_owned()));
        }
        Ok(Package { path, bytes: file.metadata().map_err(|error| invalid(error.to_string()))?.len() })
    }

    /// Brings the package to every host before any is changed.
    pub async fn send_to_all(
        &self,
        session: &Session<'_>,
        hosts: &[wire::Host],
    ) -> Result<Vec<Connection>, CliError> {
        let mut connections = Vec::new();
        for host in hosts {
            let mut connection =
                self.connect(session, &host.name, &ssh::destination(session, host).await).await?;
            connection.greet(session, host).await?;
            connection.ask::<()>(session, &Request::CheckPackage).await?;
            connections.push(connection);
        }
        Ok(connections)
    }

    /// Sends the package to `destination`, and returns a connection that the program in it serves.
    pub async fn connect(
        &self,
        session: &Session<'_>,
        host: &str,
        destination: &str,
    ) -> Result<Connection, CliError> {
        let refused = |what: String, hint: &str| CliError::Refused {
            what: format!("{what}; no host was changed"),
            hint: hint.to_owned(),
        };
        let command = format!(r#"sh -c 'eval "$0"' '{}'"#, SCRIPT.replace("BYTES", &self.bytes.to_string()));
        let mut connection = Connection::open(session, host, destination, &command, Scope::Setup).await?;
        let own: String = connection.send(session, tokio::io::empty()).await?;
        connection.is_greeted = true;
        if own.is_empty() {
            return Err(refused(
                format!("{host} has no dpkg"),
                "install flux from the tarball there, and leave out --package",
            ));
        }

        session
            .console
            .progress(&format!("sending the package to {host} ({} MiB)", self.bytes.div_ceil(1 << 20)));
        let file = tokio::fs::File::open(self.path).await;
        let file =
            file.map_err(|error| CliError::Other(format!("cannot read {}: {error}", self.path.display())))?;
        let [name, architecture]: [String; 2] = connection.send(session, file).await?;
        if name != "flux" {
            let what = format!("{} is not the package flux", self.path.display());
            return Err(refused(what, "give the file flux_VERSION_ARCH.deb"));
        }
        if architecture != own {
            let what = format!("{host} has the architecture {own}, and the package is for {architecture}");
            return Err(refused(
                what,
                "build the package for that architecture, and give those hosts a command of their own",
            ));
        }
        match connection.send::<()>(session, &b"\n"[..]).await {
            Err(CliError::Exit(_)) => Err(refused(
                format!("the package cannot be unpacked or run on {host}"),
                "copy the file again if it is damaged, free space in /var/lib, or build it on the hosts' oldest system",
            )),
            result => result.map(|()| connection),
        }
    }
}

/// Installs the package that `connection` has brought, and returns a connection that the installed program serves.
pub(super) async fn install(
    session: &Session<'_>,
    connection: &mut Connection,
    host: &wire::Host,
) -> Result<Connection, CliError> {
    connection.ask::<()>(session, &Request::InstallPackage).await?;
    connection.close(session).await;
    ssh::reconnect(session, host).await
}
