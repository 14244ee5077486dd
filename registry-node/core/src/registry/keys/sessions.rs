//! The life cycle of sessions.

use std::sync::Arc;

use futures_util::future::try_join_all;
use registry_catalog::{
    check_name,
    keys::{EXPIRE_MAX, KeyCommand, KeyResult, Session, SessionSpec},
};
use tokio::time::Instant;

use super::{KeyRead, READ_ANY, WRITE_ANY, reused_sequence};
use crate::{
    access::Need,
    leader::{Call, Response},
    registry::{Answer, Caller, Consistency, Core, Error, Registry, unexpected},
    sessions::orphans,
    sim_context::random_uuid,
};

impl Registry {
    /// Creates a session that belongs to the caller.
    pub async fn create_session(
        &self,
        spec: SessionSpec,
        caller: Caller,
    ) -> Result<Answer<Arc<Session>>, Error> {
        let core = self.authorize("create_session", WRITE_ANY)?;
        let command = KeyCommand::CreateSession { id: random_uuid().to_string().into(), spec };
        match self.propose_keys(core, "create_session", command, caller).await?.result {
            KeyResult::Session(session) => Ok(core.answer(session)),
            _ => Err(reused_sequence()),
        }
    }

    /// Restarts the lifetime of one of the caller's sessions. Fails with [`Error::NoSession`] if it has ended.
    pub async fn renew_session(&self, id: &str) -> Result<Answer<Arc<Session>>, Error> {
        let core = self.authorize("renew_session", WRITE_ANY)?;
        check_name("id", id)?;
        let find = || core.watchable.read_keys(|keys, _| keys.session(id).cloned());
        if find().is_none() {
            self.fresh_keys(core, "renew_session", Consistency::Linearizable).await?;
        }
        let ended = || Error::NoSession { id: id.to_owned() };
        let session = find().ok_or_else(ended)?;
        if !session.belongs_to(self.identity().name()) {
            return Err(self.not_session_owner("renew_session"));
        }
        match Box::pin(core.ask_leader(Call::RenewSession(id.to_owned()), Instant::now(), &mut false)).await?
        {
            (revision, Response::Renewed { found: true }) => Ok(core.answer_at(revision, session)),
            (_, Response::Renewed { found: false }) => Err(ended()),
            _ => Err(unexpected()),
        }
    }

    /// Ends a session of the caller, or for an administrator any session, and returns whether it existed. `by_holder`
    /// states that the holder has stopped its work. Otherwise a native session's locks stay unavailable for its TTL.
    pub async fn end_session(
        &self,
        id: &str,
        by_holder: bool,
        caller: Caller,
    ) -> Result<Answer<bool>, Error> {
        self.end_session_with_delay(id, by_holder, 0, caller).await
    }

    /// Like [`Registry::end_session`], and keeps the session's locks unavailable for at least `delay_ms`.
    pub async fn end_session_with_delay(
        &self,
        id: &str,
        by_holder: bool,
        delay_ms: u32,
        caller: Caller,
    ) -> Result<Answer<bool>, Error> {
        let core = self.authorize("end_session", WRITE_ANY)?;
        let any_owner = self.identity().meets(Need::Admin);
        let command = KeyCommand::EndSession { id: id.into(), by_holder, any_owner, delay_ms };
        self.propose_end(core, "end_session", command, caller).await
    }

    /// Ends the sessions of a token that has just been revoked. The leader would do so too, but only at its next tick.
    pub(in crate::registry) async fn end_sessions_of(
        &self,
        core: &Core,
        token: &str,
        caller: &Caller,
    ) -> Result<(), Error> {
        core.fresh(Consistency::Linearizable, 0).await?;
        let mut sessions = orphans::find(&core.watchable);
        sessions.retain(|session| session.owner == token);
        for sessions in sessions.chunks(EXPIRE_MAX) {
            let mut ends = Vec::new();
            for session in sessions {
                let caller = Caller { origin: None, ..caller.clone() };
                ends.push(self.propose_end(core, "end_session", orphans::end(session), caller));
            }
            try_join_all(ends).await?;
        }
        Ok(())
    }

    /// Reads one session.
    pub async fn get_session(
        &self,
        id: &str,
        consistency: Consistency,
    ) -> Result<Answer<KeyRead<Option<Arc<Session>>>>, Error> {
        let core = self.authorize("list_sessions", READ_ANY)?;
        self.fresh_keys(core, "list_sessions", consistency).await?;
        Ok(core.read_indexed(|keys| (keys.sessions_revision(), keys.session(id).cloned())))
    }

    /// Lists the caller's sessions and those that hold a key that it may read, sorted by id. A caller that may read all
    /// keys gets all sessions.
    pub async fn list_sessions(
        &self,
        consistency: Consistency,
    ) -> Result<Answer<KeyRead<Vec<Arc<Session>>>>, Error> {
        let core = self.authorize("list_sessions", READ_ANY)?;
        self.fresh_keys(core, "list_sessions", consistency).await?;
        let reads_all = self.may_read_key("");
        Ok(core.read_indexed(|keys| {
            let visible = keys.sessions().filter(|session| {
                reads_all
                    || session.belongs_to(self.identity().name())
                    || keys.held_by(&session.id).any(|entry| self.may_read_key(&entry.key))
            });
            (keys.sessions_revision(), visible.cloned().collect())
        }))
    }

    /// Proposes a command that ends something, and returns whether that existed.
    pub(super) async fn propose_end(
        &self,
        core: &Core,
        operation: &'static str,
        command: KeyCommand,
        caller: Caller,
    ) -> Result<Answer<bool>, Error> {
        match self.propose_keys(core, operation, command, caller).await?.result {
            KeyResult::Ended { found } => Ok(core.answer(found)),
            _ => Err(reused_sequence()),
        }
    }
}
