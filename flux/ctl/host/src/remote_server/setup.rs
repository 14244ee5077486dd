//! Serves the steps of `init --on` on one machine.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use flux_client::Code;
use flux_commands::hosts;
use flux_session::flags::credentials::authorities;
use flux_session::host::layout::{self, Layout, failed};
use flux_session::registry::host_list;
use flux_session::{CliError, Session};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::commands::{capture, parse};
use crate::config::invitation::Invitation;
use crate::config::record::{GRPC_PORT, NODE, Origin, PEER_PORT, REST_PORT, Record, SERVICES};
use crate::membership::init::Init;
use crate::membership::remove;
use crate::remote::protocol::{Access, Member, OpenPorts, SentInit, SetupStep, Survey};
use crate::servers::checks;
use crate::system::changes::Changes;
use crate::{Command, Parser};

/// Long enough for two repetitions of a lost SYN.
const REACH_TIMEOUT: Duration = Duration::from_secs(5);

/// An invitation is used at once. It remains only if the command is interrupted.
const INVITATION_LIFETIME: &str = "15m";

pub(super) struct Setup<'a> {
    pub layout: &'a Layout,
    pub parser: Parser,
    /// Whether the package will be installed before the host is set up.
    pub has_package: bool,
    /// They stand in for the servers while the other hosts test the firewalls.
    pub listeners: Vec<TcpListener>,
}

impl Setup<'_> {
    /// Returns the reply to `step`.
    pub async fn serve(&mut self, session: &mut Session<'_>, step: SetupStep) -> Result<Value, CliError> {
        let layout = self.layout;
        Ok(match step {
            SetupStep::Look => json!(Box::pin(self.look(session)).await?),
            SetupStep::Check { init, address, roles, is_listed, is_founder } => {
                checks::clock_is_set()?;
                let init = self.init(init, address)?;
                if is_founder && !layout.has(layout::RECORD) {
                    init.acme_ca()?;
                }
                json!(init.check(layout, roles, is_listed)?)
            }
            SetupStep::Listen { address, roles } => {
                let ports = self.listen(address, &roles).await;
                json!(ports.map_err(|error| CliError::Other(format!("cannot listen at {address}: {error}")))?)
            }
            SetupStep::Reach { targets } => {
                json!(join_all(targets.into_iter().map(reach)).await.into_iter().flatten().next())
            }
            SetupStep::Enter { init, address, invitation } => {
                self.listeners.clear();
                let init = self.init(init, address)?;
                match invitation {
                    Some(invitation) => {
                        capture(session, &Command::Join(init.into_join(invitation)), true, self.parser)
                            .await?;
                    }
                    None => Box::pin(self.found(session, init)).await?,
                }
                Value::Null
            }
            SetupStep::Invite { roles } => {
                let mut words = Vec::from(["invite", "--expires", INVITATION_LIFETIME].map(str::to_owned));
                words.extend(roles.iter().map(|role| format!("--roles={role}")));
                self.run_as_root(session, &words).await?["invitation"].take()
            }
            SetupStep::Remove { name } => {
                layout.connect_as_root(session, &layout.endpoints()?)?;
                let all = hosts::fetch(session).await?.hosts;
                Box::pin(remove::remove(
                    session,
                    host_list::find(&all, &name)?,
                    "its join was interrupted",
                    false,
                ))
                .await?;
                Value::Null
            }
            SetupStep::Access { token, name } => json!(Box::pin(self.access(session, token, &name)).await?),
            SetupStep::BackupKey => json!(layout.read(layout::BACKUP_KEY)?),
        })
    }

    async fn look(&self, session: &mut Session<'_>) -> Result<Survey, CliError> {
        let layout = self.layout;
        if !self.has_package || !layout.has("run/systemd/system") {
            checks::system(layout)?;
        }
        if layout.has(layout::ETC) {
            // A host completes its step after the command that began it was interrupted.
            Changes::new(layout).lock(session).await?;
        }
        let mut survey = Survey {
            addresses: checks::own_addresses(),
            authorities: authorities(&layout.path(layout::CA)),
            ..Survey::default()
        };
        let Some(record) = Record::read(layout)? else { return Ok(survey) };
        if record.pending.is_none() && record.has(NODE) {
            layout.connect_as_root(session, &layout.endpoints()?)?;
            survey.hosts = host_list::fetch_brief(session).await.ok();
        }
        survey.member = Some(Member {
            is_founder: matches!(record.origin, Origin::Init { .. }),
            is_complete: record.pending.is_none(),
            name: record.name,
            address: record.address,
            roles: record.roles,
        });
        Ok(survey)
    }

    fn init(&self, sent: SentInit, address: IpAddr) -> Result<Box<Init>, CliError> {
        let Some(Command::Init(mut init)) = parse(&sent.words, self.parser)? else {
            return Err(CliError::Other("the request is not for `init`".to_owned()));
        };
        init.take_place(address, sent.acme_ca_pem)?;
        Ok(init)
    }

    async fn listen(&mut self, address: IpAddr, roles: &[String]) -> io::Result<OpenPorts> {
        let has = |role: &str| roles.iter().any(|own| own == role);
        let mut ports = OpenPorts::default();
        if has(SERVICES) {
            let listener = TcpListener::bind((address, 0)).await?;
            ports.for_balancers = Some(listener.local_addr()?.port());
            self.listeners.push(listener);
        }
        if !has(NODE) {
            return Ok(ports);
        }
        if !self.layout.has(layout::RECORD) {
            for port in [REST_PORT, GRPC_PORT, PEER_PORT] {
                self.listeners.push(TcpListener::bind((address, port)).await?);
            }
        } else if TcpStream::connect((address, REST_PORT)).await.is_err() {
            // Its node is stopped, and must find its ports free when it starts.
            return Ok(ports);
        }
        Ok(OpenPorts { for_hosts: vec![REST_PORT, GRPC_PORT], for_nodes: vec![PEER_PORT], ..ports })
    }

    /// Runs `init`, and revokes the invitation that it makes, because each host gets one of its own.
    async fn found(&self, session: &mut Session<'_>, init: Box<Init>) -> Result<(), CliError> {
        let output = capture(session, &Command::Init(init), true, self.parser).await?;
        if let Some(text) = serde_json::from_str::<Value>(&output).unwrap_or_default()["invitation"].as_str()
        {
            self.run_as_root(
                session,
                &["hosts".to_owned(), "revoke".to_owned(), Invitation::parse(text)?.id()],
            )
            .await?;
        }
        Ok(())
    }

    /// Runs a command with the root token, and returns its JSON.
    async fn run_as_root(&self, session: &mut Session<'_>, words: &[String]) -> Result<Value, CliError> {
        self.layout.connect_as_root(session, &self.layout.endpoints()?)?;
        let command = parse(words, self.parser)?.expect("it is a command of this package");
        Ok(serde_json::from_str(&capture(session, &command, true, self.parser).await?).unwrap_or_default())
    }

    async fn access(
        &self,
        session: &mut Session<'_>,
        token: Option<String>,
        name: &str,
    ) -> Result<Access, CliError> {
        let layout = self.layout;
        layout.connect_as_root(session, &layout.endpoints()?)?;
        let mut kept = None;
        if let Some(Ok(client)) = token.as_ref().map(|token| layout.client(session, token)) {
            match client.whoami().await {
                Ok(_) => kept = token,
                Err(error) if error.code() == Code::Unauthenticated => {}
                Err(error) => return Err(failed("cannot check the context's token", &error)),
            }
        }
        let token = match kept {
            Some(token) => token,
            None => {
                let created = session.client.create_token(name, ["admin"], None).await;
                let created =
                    created.map_err(|error| failed("cannot create a token for the context", &error))?;
                session.log(&format!("created the token {name} with the grant admin"));
                created.value.secret
            }
        };
        let members =
            session.client.members().await.map_err(|error| failed("cannot list the nodes", &error))?;
        Ok(Access {
            endpoints: members.value.into_iter().map(|member| member.rest).collect(),
            ca_pem: layout.read(layout::CA)?.unwrap_or_default(),
            token,
        })
    }
}

/// Returns the target and the reason if no connection can be made.
async fn reach(target: SocketAddr) -> Option<(SocketAddr, String)> {
    match timeout(REACH_TIMEOUT, TcpStream::connect(target)).await {
        Ok(Ok(_)) => None,
        Ok(Err(error)) => Some((target, error.to_string())),
        Err(_) => Some((target, format!("no response within {} s", REACH_TIMEOUT.as_secs()))),
    }
}
