//! What the workers record about the attempts at one endpoint.

use std::cell::Cell;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::outcomes::Outcomes;

/// A duration or a time in microseconds. The time 0 means never.
pub type Micros = u64;

pub const MILLISECOND: Micros = 1_000;
pub const SECOND: Micros = 1_000_000;

/// A shorter silence may be a garbage collection.
pub const SILENCE_MIN: Micros = SECOND;

/// A client that leaves sooner has not waited for the endpoint.
const ABANDONED_MIN: Micros = 20 * MILLISECOND;

/// An attempt that has taken this many times as long as a later one is taken for a long poll.
const LONG_POLL_FACTOR: u64 = 8;

/// The least time for which a trial must go unanswered to show that its endpoint is blocked.
pub const TRIAL_PATIENCE: Micros = 400 * MILLISECOND;

/// For how long [`Vitals::busy_time`] is remembered.
const BUSY_MEMORY: Micros = 600 * SECOND;

/// The number of responses for which an endpoint is new.
const NEW_RESPONSES: u64 = 100;

/// A number that all workers share without a lock. Of two concurrent updates, one may be lost.
#[derive(Debug, Default)]
pub struct Shared(AtomicU64);

impl Shared {
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }
}

/// The outcomes of one [`Kind`].
#[derive(Debug, Default)]
pub struct Track {
    outcomes: Shared,
    pub failed_at: Shared,
}

impl Track {
    pub fn outcomes(&self) -> Outcomes {
        Outcomes(self.outcomes.get())
    }

    fn succeed(&self) {
        let (old, new) = (self.outcomes.get(), self.outcomes().with(false).0);
        // A healthy endpoint's word does not change, and can stay in the caches of all workers.
        if new != old {
            self.outcomes.set(new);
        }
    }

    /// `is_late` means that the attempt has been recorded as a success.
    fn fail(&self, is_late: bool, now: Micros) {
        let outcomes = self.outcomes();
        self.outcomes.set(if is_late { outcomes.with_late_failure() } else { outcomes.with(true) }.0);
        self.failed_at.set(now);
    }
}

/// What a [`Track`] counts. Each kind is compared by itself, so that a kind that all endpoints share hides no other.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// Safe requests, or the others. An endpoint with a full disk fails only the latter.
    pub is_safe: bool,
    /// Flawed responses instead of failures: those with a 4xx status or a body that stalls. Healthy endpoints send them too.
    pub is_flaw: bool,
}

impl Kind {
    pub const ALL: [Kind; 4] =
        [Kind::failure(true), Kind::failure(false), Kind::flaw(true), Kind::flaw(false)];

    pub const fn failure(is_safe: bool) -> Kind {
        Kind { is_safe, is_flaw: false }
    }

    pub const fn flaw(is_safe: bool) -> Kind {
        Kind { is_safe, is_flaw: true }
    }

    /// Returns its position in [`Kind::ALL`].
    pub fn index(self) -> usize {
        2 * usize::from(self.is_flaw) + usize::from(!self.is_safe)
    }
}

/// The recent behaviour of one endpoint.
#[derive(Debug, Default)]
#[repr(align(64))]
pub struct Vitals {
    /// The attempts that wait for a response head, apart from long polls. Idle streams are therefore no load.
    waiting: AtomicU32,
    /// The status of the last flawed response, or 0 if its body stalled.
    pub(super) flawed_status: AtomicU32,
    /// The start of the last attempt, indexed by whether the request is safe.
    started: [Shared; 2],
    /// The last 8 waiting times, one byte each, with the newest in the lowest.
    waits: Shared,
    /// The third longest of them.
    pub(super) usual: Shared,
    /// Likewise, the shortest response time in each of the last 8 rounds. Attempts that overlap are one round, so neither
    /// a costly request nor the queue behind it makes the endpoint look slow.
    rounds: Shared,
    /// When the last round had its first response.
    pub(super) round_at: Shared,
    /// The start of the newest attempt that was answered.
    pub(super) answered: Shared,
    /// Since when a response has been due, with none arriving.
    pub(super) silent_since: Shared,
    /// The number of attempts during that silence that began at least [`SILENCE_MIN`] apart.
    pub(super) trials: Shared,
    /// The start of the last of them, or of the silence.
    pub(super) trial_at: Shared,
    /// The start of the oldest attempt that waits during that silence.
    blocker: Shared,
    /// See [`Vitals::busy_time`].
    busy: Shared,
    busy_at: Shared,
    /// The number of timed responses, up to [`NEW_RESPONSES`].
    responses: Shared,
    /// The longest of the first three response times.
    first_time: Shared,
    pub(super) tracks: [Track; 4],
}

impl Vitals {
    /// Records the start of an attempt. The caller must [end](Observation::end) it.
    pub fn begin(&self, is_safe: bool, now: Micros) -> Observation {
        self.waiting.fetch_add(1, Relaxed);
        self.started[usize::from(is_safe)].set(now);
        if self.silent_since.get() == 0 {
            self.set_silence(now);
        } else if now >= self.trial_at.get() + SILENCE_MIN {
            self.trials.set(self.trials.get() + 1);
            self.trial_at.set(now);
        }
        Observation { is_safe, started: now, stage: Cell::new(Stage::Waiting), recorded_wait: Cell::new(0) }
    }

    /// Records the response to the attempt that began at `started`. Unlike the rest, all strategies record this.
    pub fn note_response(&self, started: Micros) {
        self.answered.set(self.answered.get().max(started));
    }

    /// Whether the endpoint may be working on the waiting attempt that began at `started`: a later one has been answered, or
    /// it is the oldest that has asked. An attempt stays the oldest after its client has left, because the work goes on.
    pub fn may_be_running(&self, started: Micros) -> bool {
        let answered = self.answered.get();
        if started <= answered {
            return true;
        }
        let is_oldest = !(answered + 1..started).contains(&self.blocker.get());
        if is_oldest {
            self.blocker.set(started);
        }
        is_oldest
    }

    /// Forgets what speaks against the endpoint, because another process now serves it.
    pub fn reset(&self) {
        self.tracks.iter().for_each(|track| track.outcomes.set(0));
        self.rounds.set(0);
        self.responses.set(0);
        self.first_time.set(0);
        self.set_silence(0);
    }

    /// Returns the number of attempts that wait for a response head, apart from long polls.
    pub fn waiting(&self) -> u32 {
        self.waiting.load(Relaxed)
    }

    /// Returns the start of the last attempt.
    pub fn started_at(&self) -> Micros {
        self.started_of(false).max(self.started_of(true))
    }

    pub(super) fn started_of(&self, is_safe: bool) -> Micros {
        self.started[usize::from(is_safe)].get()
    }

    pub(super) fn track(&self, kind: Kind) -> &Track {
        &self.tracks[kind.index()]
    }

    /// Whether the last attempt of this kind has failed or had a flawed response.
    pub fn last_failed(&self, is_safe: bool) -> bool {
        self.failures_in_a_row(is_safe) > 0 || self.track(Kind::flaw(is_safe)).outcomes().last_failed()
    }

    /// Returns how many of the last attempts of this kind have failed in a row.
    pub fn failures_in_a_row(&self, is_safe: bool) -> u32 {
        self.track(Kind::failure(is_safe)).outcomes().0.trailing_ones()
    }

    /// Returns the longest recent time for which one request has blocked the endpoint and then succeeded, or 0. A server
    /// with one thread does that with every costly request.
    pub(super) fn busy_time(&self, now: Micros) -> Micros {
        if now < self.busy_at.get() + BUSY_MEMORY { self.busy.get() } else { 0 }
    }

    /// Returns the time of the first responses while the endpoint is new, and otherwise 0.
    pub(super) fn first_time(&self) -> Micros {
        if self.responses.get() < NEW_RESPONSES { self.first_time.get() } else { 0 }
    }

    /// Returns for how long a response has been due, with none arriving.
    pub fn silence(&self, now: Micros) -> Micros {
        match self.silent_since.get() {
            0 => 0,
            since => now.saturating_sub(since),
        }
    }

    /// Whether the endpoint looks broken even without a comparison.
    pub fn is_suspect(&self, is_safe: bool, now: Micros) -> bool {
        self.failures_in_a_row(is_safe) >= 3 || (self.trials.get() > 0 && self.silence(now) > SILENCE_MIN)
    }

    /// Whether the endpoint may be idle only because it rejects its requests.
    pub(super) fn rejects(&self, is_safe: bool) -> bool {
        self.failures_in_a_row(is_safe) > 0
            || self.track(Kind::flaw(is_safe)).outcomes().0.trailing_ones() >= 3
    }

    /// Iterates over the shortest response time of each round, newest first.
    pub(super) fn rounds(&self) -> impl Iterator<Item = Micros> + use<> {
        self.rounds.get().to_le_bytes().into_iter().map(decode)
    }

    pub(super) fn last_round(&self) -> Micros {
        decode(self.rounds.get() as u8)
    }

    pub(super) fn longest_wait(&self) -> Micros {
        decode(self.waits.get().to_le_bytes().into_iter().fold(0, u8::max))
    }

    fn set_silence(&self, since: Micros) {
        self.silent_since.set(since);
        self.trial_at.set(since);
        self.trials.set(0);
        self.blocker.set(0);
    }

    /// Records that the attempt that began the silence has succeeded.
    #[cold]
    fn record_busy_time(&self, now: Micros) {
        let (silence, known) = (self.silence(now), self.busy_time(now));
        let has_blocked = self.unanswered_trials(TRIAL_PATIENCE, now) > 0;
        if has_blocked || (known > 0 && 2 * silence >= known) {
            self.busy.set(silence.max(known));
            self.busy_at.set(now);
        }
    }

    /// Returns the number of trials that have waited for `patience` during the silence.
    pub(super) fn unanswered_trials(&self, patience: Micros, now: Micros) -> u64 {
        self.trials.get().saturating_sub((now < self.trial_at.get() + patience).into())
    }

    fn record_answer(&self, started: Micros, now: Micros) {
        self.note_response(started);
        let is_due = self.waiting() > 1 && self.started_at() > self.answered.get();
        self.set_silence(if is_due { now } else { 0 });
    }

    fn record_wait(&self, wait: Micros) {
        let waits = (self.waits.get() << 8) | u64::from(encode(wait));
        let longest = |[a, b, c]: [u8; 3], new: u8| [a.max(new), b.max(a.min(new)), c.max(b.min(new))];
        self.waits.set(waits);
        self.usual.set(decode(waits.to_le_bytes().into_iter().fold([0; 3], longest)[2]));
    }

    fn record_response_time(&self, started: Micros, now: Micros) {
        let (took, rounds) = (now.saturating_sub(started), self.rounds.get());
        self.record_wait(took);
        if let responses @ ..NEW_RESPONSES = self.responses.get() {
            self.responses.set(responses + 1);
            if responses < 3 {
                self.first_time.set(self.first_time.get().max(took));
            }
        }
        if started >= self.round_at.get() {
            self.rounds.set((rounds << 8) | u64::from(encode(took)));
            self.round_at.set(now);
        } else {
            self.rounds.set(rounds.min((rounds & !0xff) | u64::from(encode(took))));
        }
    }
}

/// Rounds a duration down to 5 bits of exponent and 3 of mantissa, which keeps the order. 0 is left for no value.
fn encode(time: Micros) -> u8 {
    let time = time.clamp(8, u32::MAX.into());
    ((time.ilog2() as u8) << 3) | ((time >> (time.ilog2() - 3)) as u8 & 7)
}

fn decode(code: u8) -> Micros {
    if code == 0 { 0 } else { (u64::from(8 | (code & 7)) << (code >> 3)) >> 3 }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    LongPoll,
    /// See [`Observation::open_body`].
    Unconfirmed,
    Answered,
    Flawed,
    Ended,
}

/// One attempt. Its methods take the [`Vitals`] that began it.
#[derive(Debug)]
pub struct Observation {
    is_safe: bool,
    started: Micros,
    stage: Cell<Stage>,
    recorded_wait: Cell<Micros>,
}

impl Observation {
    /// Records the response head. Only a status below 400 is timed, because errors are often the fastest responses.
    pub fn respond(&self, vitals: &Vitals, status: u16, now: Micros) {
        if status < 400 && vitals.blocker.get() == self.started {
            vitals.record_busy_time(now);
        }
        vitals.record_answer(self.started, now);
        if status >= 500 {
            return self.fail(vitals, now);
        }
        if !self.is_open() {
            return;
        }
        self.enter(vitals, Stage::Unconfirmed);
        if status >= 400 {
            self.record_flaw(vitals, status, now);
        } else {
            self.confirm(vitals);
            vitals.record_response_time(self.started, now);
        }
    }

    /// Records a head with the status 200, whose body or trailers may still fail. After a failure it is no success until it is
    /// [confirmed](Observation::confirm), because the endpoint would have its full share meanwhile.
    pub fn open_body(&self, vitals: &Vitals, now: Micros) {
        if self.is_open() && vitals.last_failed(self.is_safe) {
            vitals.record_answer(self.started, now);
            self.enter(vitals, Stage::Unconfirmed);
        } else {
            self.respond(vitals, 200, now);
        }
    }

    /// Records that enough of the response has followed its head.
    pub fn confirm(&self, vitals: &Vitals) {
        if self.stage.get() == Stage::Unconfirmed {
            self.enter(vitals, Stage::Answered);
            vitals.track(Kind::failure(self.is_safe)).succeed();
            vitals.track(Kind::flaw(self.is_safe)).succeed();
        }
    }

    /// Records that the response has a 4xx `status`, or with 0, that its body has stalled. Only the first flaw counts.
    pub fn record_flaw(&self, vitals: &Vitals, status: u16, now: Micros) {
        let stage = self.stage.get();
        if stage == Stage::Unconfirmed {
            vitals.track(Kind::failure(self.is_safe)).succeed();
        } else if stage != Stage::Answered {
            return;
        }
        self.enter(vitals, Stage::Flawed);
        vitals.track(Kind::flaw(self.is_safe)).fail(stage == Stage::Answered, now);
        vitals.flawed_status.store(status.into(), Relaxed);
    }

    /// Records a failure before or after the response head. Only the first one counts.
    pub fn fail(&self, vitals: &Vitals, now: Micros) {
        let track = vitals.track(Kind::failure(self.is_safe));
        match self.enter(vitals, Stage::Ended) {
            Stage::Ended => {}
            // Many of them end together when their client stops.
            Stage::LongPoll if track.outcomes().last_failed() => {}
            Stage::Waiting | Stage::LongPoll | Stage::Unconfirmed => track.fail(false, now),
            Stage::Answered | Stage::Flawed => track.fail(true, now),
        }
    }

    /// Records that the client has stopped waiting.
    pub fn abandon(&self, vitals: &Vitals, now: Micros) {
        if self.is_open() && now >= self.started + ABANDONED_MIN {
            self.fail(vitals, now);
        }
    }

    /// Records that the request leaves because the endpoint seems to hang. All that one trial sets free count once.
    pub fn give_up(&self, vitals: &Vitals, now: Micros) {
        if vitals.track(Kind::failure(self.is_safe)).failed_at.get() < vitals.trial_at.get() {
            self.fail(vitals, now);
        }
        self.end(vitals);
    }

    /// The time after its start at which an attempt is first passed to [`Observation::keep_waiting`].
    pub const FIRST_CHECK: Micros = 500 * MILLISECOND;

    /// Records that the attempt has no response yet, and returns the time until the next call.
    pub fn keep_waiting(&self, vitals: &Vitals, now: Micros) -> Micros {
        let waited = now.saturating_sub(self.started);
        // This shows that long waits are normal for a service before the first of them ends.
        if waited >= (2 * self.recorded_wait.get()).max(vitals.usual.get()) {
            self.recorded_wait.set(waited);
            vitals.record_wait(waited);
        }
        let is_overtaken = vitals.answered.get() > self.started;
        if self.is_open() && is_overtaken && waited >= (LONG_POLL_FACTOR * vitals.last_round()).max(SECOND) {
            self.enter(vitals, Stage::LongPoll);
        }
        (waited / if is_overtaken { 2 } else { 16 }).clamp(100 * MILLISECOND, 10 * SECOND)
    }

    /// Ends the attempt without an outcome, unless it has had one.
    pub fn end(&self, vitals: &Vitals) {
        self.enter(vitals, Stage::Ended);
    }

    fn is_open(&self) -> bool {
        matches!(self.stage.get(), Stage::Waiting | Stage::LongPoll)
    }

    /// Returns the previous stage.
    fn enter(&self, vitals: &Vitals, stage: Stage) -> Stage {
        let before = self.stage.replace(stage);
        if before == Stage::Waiting {
            vitals.waiting.fetch_sub(1, Relaxed);
        }
        before
    }
}
