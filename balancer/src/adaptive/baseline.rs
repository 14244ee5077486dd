//! Compares an endpoint with its peers.

use std::sync::atomic::Ordering::Relaxed;

use super::outcomes::{Excess, Outcomes};
use super::vitals::{Kind, MILLISECOND, Micros, SECOND, SILENCE_MIN, TRIAL_PATIENCE, Vitals};

/// The [evidence](Excess::evidence) from which an endpoint rests. A mistake costs a fraction of a second of its share.
const EVIDENCE_TO_REST: f32 = 8.0;

/// The evidence for an ejection. Five failures in a row reach it if the peers have none.
const EVIDENCE_TO_EJECT: f32 = 17.0;

/// The longest rest, and so the longest time for which a recovery goes unnoticed.
const REST_MAX: Micros = 30 * SECOND;

/// How long a trial waits for a safe request, if the service has any. With the rest, it outlasts an ejection.
const SAFE_TRIAL_WAIT: Micros = 45 * SECOND;

/// For how long a request or a failure counts as current.
const RECENT: Micros = 10 * SECOND;

/// A response is slow if it takes twice the peers' time plus this, which covers scheduling noise.
pub const SLOW_MARGIN: Micros = 5 * MILLISECOND;

/// The factor on the load of an endpoint that is probably busy with one costly request.
const BUSY_SLOWNESS: f32 = 8.0;

/// What a choice knows about its request.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// Whether it can be sent twice without an effect.
    pub is_safe: bool,
    /// Whether it has failed elsewhere. It is then not used as a trial.
    pub is_retry: bool,
    /// Whether it will probably open a lasting stream.
    pub opens_stream: bool,
    /// A random number.
    pub lot: u16,
    pub now: Micros,
}

/// What an endpoint is fit for.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Standing {
    /// It is like its peers, or has rested enough.
    Normal,
    /// It takes this many times as long as its peers.
    Slow(f32),
    /// It is silent, and this request should find out whether it hangs.
    Trial,
    /// It fails or is silent.
    Resting,
}

/// The behaviour of a good endpoint in a group.
#[derive(Clone, Copy, Debug)]
pub struct Baseline {
    /// 0 if it is unknown.
    usual: Micros,
    /// Indexed by [`Kind`].
    outcomes: [Outcomes; 4],
    /// The longest [`Vitals::busy_time`].
    busy: Micros,
    /// The latest values in the group.
    answered: Micros,
    safe_started_at: Micros,
}

/// Returns the member at the first tercile of `key`, leaving out those without one. It is healthy while over a third of
/// the group are, and unlike the best of many it is not merely lucky.
fn tercile<'a>(group: &[&'a Vitals], key: impl Fn(&Vitals) -> Option<u64>) -> Option<&'a Vitals> {
    // The keys are copied, because workers change them meanwhile.
    let (mut keys, mut count) = ([0; Baseline::GROUP_MAX], 0);
    for (index, vitals) in group.iter().enumerate().take(Baseline::GROUP_MAX) {
        if let Some(key) = key(vitals) {
            keys[count] = (key << 8) | index as u64;
            count += 1;
        }
    }
    keys[..count].sort_unstable();
    Some(group[usize::from(keys[count.checked_sub(1)? / 3] as u8)])
}

fn busy_time(group: &[&Vitals], now: Micros) -> Micros {
    group.iter().map(|vitals| vitals.busy_time(now)).fold(0, u64::max)
}

impl Baseline {
    /// The largest useful group. A larger pool is sampled.
    pub const GROUP_MAX: usize = 12;

    /// Describes `group`, which includes the endpoints to be compared.
    pub fn of(group: &[&Vitals], now: Micros) -> Baseline {
        let outcomes = |kind: Kind| {
            if group.iter().all(|vitals| vitals.track(kind).outcomes().failures() == 0) {
                return Outcomes::default();
            }
            let failure_share = |vitals: &Vitals| {
                let of = vitals.track(kind).outcomes();
                (of.attempts() > 0).then(|| u64::from(((of.failures() + 1) << 16) / (of.attempts() + 2)))
            };
            tercile(group, failure_share).map(|peer| peer.track(kind).outcomes()).unwrap_or_default()
        };
        let timed = tercile(group, |vitals| Some(vitals.usual.get()).filter(|usual| *usual > 0));
        Baseline {
            usual: timed.map_or(0, |peer| peer.usual.get()),
            outcomes: Kind::ALL.map(outcomes),
            busy: busy_time(group, now),
            answered: group.iter().map(|vitals| vitals.answered.get()).fold(0, u64::max),
            safe_started_at: group.iter().map(|vitals| vitals.started_of(true)).fold(0, u64::max),
        }
    }

    /// Returns the standing of an endpoint for `request`.
    pub fn standing(&self, vitals: &Vitals, request: Request) -> Standing {
        let Request { is_safe, is_retry, now, .. } = request;
        let awaits_safe = !is_safe && self.safe_started_at > 0 && now < self.safe_started_at + RECENT;
        let delay = if awaits_safe || is_retry { SAFE_TRIAL_WAIT } else { 0 };
        // Failures of safe requests keep the others away too. The reverse would leave no safe trial.
        for kind in Kind::ALL.into_iter().filter(|kind| kind.is_safe || !is_safe) {
            let Some(excess) = self.excess(vitals, kind) else { continue };
            let doublings = (excess.evidence - EVIDENCE_TO_REST) / 2.0;
            let rest = ((doublings.exp2() * SECOND as f32 / 4.0) as Micros).min(REST_MAX);
            let track = vitals.track(kind);
            let mut since = track.failed_at.get();
            if track.outcomes().last_failed() {
                since = since.max(vitals.started_of(kind.is_safe)) + if kind.is_safe { delay } else { 0 };
            }
            if now < since + rest {
                return Standing::Resting;
            }
        }
        // A trial would only wait behind the costly request.
        if vitals.waiting() > 0 && (self.slow_time()..2 * self.busy).contains(&vitals.silence(now)) {
            return Standing::Slow(BUSY_SLOWNESS);
        }
        if self.is_silent(vitals, now) {
            let rest = (SILENCE_MIN << vitals.trials.get().min(8)).min(REST_MAX);
            let is_due = now >= vitals.trial_at.get() + rest + delay;
            return if is_due { Standing::Trial } else { Standing::Resting };
        }
        // It warms up on one request at a time. A queue would time out, and make it look broken.
        if vitals.waiting() == 0 && self.is_cold(vitals) {
            return Standing::Normal;
        }
        let Some((rounds, time)) = self.slowness(vitals) else { return Standing::Normal };
        let rest = (time.max(50 * MILLISECOND) << (2 * rounds - 2)).min(REST_MAX);
        match now < vitals.started_at().max(vitals.round_at.get()) + rest + delay {
            true => Standing::Slow(time as f32 / self.usual as f32),
            false => Standing::Normal,
        }
    }

    /// Whether an endpoint is new and was slow from its start. It may need requests to fill its caches.
    fn is_cold(&self, vitals: &Vitals) -> bool {
        self.usual > 0 && vitals.first_time() > self.slow_time()
    }

    /// Whether an attempt that has `waited` at a member of `group` should give up. One unanswered request may be costly,
    /// so a later one must have gone unanswered too, for longer than requests wait at the peers or have blocked a member.
    pub fn hangs(vitals: &Vitals, group: &[&Vitals], waited: Micros, now: Micros) -> bool {
        let since = vitals.silent_since.get();
        let witness = tercile(group, |peer| (peer.answered.get() > since).then(|| peer.longest_wait()));
        let Some(witness) = witness else { return false };
        let patience = (2 * witness.longest_wait()).max(TRIAL_PATIENCE);
        vitals.unanswered_trials(patience, now) > 0
            && waited >= patience
            && vitals.silence(now) >= 2 * patience.max(busy_time(group, now))
            && group.iter().any(|peer| peer.answered.get() > since + SILENCE_MIN / 2)
    }

    /// Returns the reason to eject a member of `group`. It must have failed after `since`, and a peer must have served a
    /// request after that.
    pub fn ejection(vitals: &Vitals, group: &[&Vitals], since: Micros, now: Micros) -> Option<String> {
        [false, true].map(Kind::failure).into_iter().find_map(|kind| {
            let own = vitals.track(kind);
            let failed_at = Some(own.failed_at.get()).filter(|at| *at > since && now < at + RECENT)?;
            let peers = || group.iter().filter(|peer| !std::ptr::eq(**peer, vitals));
            let peers =
                || peers().filter(|peer| peer.answered.get() > failed_at).map(|it| it.track(kind).outcomes());
            // When a URL begins to fail everywhere, the peers' older outcomes flatter them.
            let doubt = 2.0 * peers().map(Outcomes::recent_failures).sum::<u32>().min(4) as f32;
            let better = || {
                peers().filter(|peer| own.outcomes().excess_over(*peer).evidence >= EVIDENCE_TO_EJECT + doubt)
            };
            let peer = better()
                .find(|peer| !peer.last_failed())
                .filter(|_| 2 * better().count() > peers().count())?;
            Some(describe_excess(vitals, kind, own.outcomes().excess_over(peer), peer))
        })
    }

    /// Says why an endpoint gets less than its share, if it does.
    pub fn describe(&self, vitals: &Vitals, now: Micros) -> Option<String> {
        if now > vitals.started_at() + REST_MAX + SAFE_TRIAL_WAIT {
            return None;
        }
        let failing = Kind::ALL.into_iter().find_map(|kind| {
            let (track, request) = (
                vitals.track(kind),
                Request { is_safe: kind.is_safe, opens_stream: false, is_retry: true, lot: 0, now },
            );
            let is_resting = self.standing(vitals, request) == Standing::Resting;
            let is_current = track.outcomes().last_failed() && now < track.failed_at.get() + 2 * REST_MAX;
            let excess = self.excess(vitals, kind).filter(|_| is_resting || is_current)?;
            Some(describe_excess(vitals, kind, excess, self.outcomes[kind.index()]))
        });
        let usual = milliseconds(self.usual);
        let why = if self.is_silent(vitals, now) && vitals.trials.get() > 0 {
            format!("no response for {} s, while others respond in {usual}", vitals.silence(now) / SECOND)
        } else if let Some(failing) = failing {
            failing
        } else {
            let (_, time) = self.slowness(vitals).filter(|(rounds, _)| *rounds > 2)?;
            format!("responds in {}, against {usual} elsewhere", milliseconds(time))
        };
        Some(format!("gets less traffic: {why}"))
    }

    fn excess(&self, vitals: &Vitals, kind: Kind) -> Option<Excess> {
        let excess = vitals.track(kind).outcomes().excess_over(self.outcomes[kind.index()]);
        (excess.evidence >= EVIDENCE_TO_REST).then_some(excess)
    }

    /// Returns the time above which a response is slow.
    fn slow_time(&self) -> Micros {
        2 * self.usual + SLOW_MARGIN
    }

    fn is_silent(&self, vitals: &Vitals, now: Micros) -> bool {
        vitals.silence(now) >= SILENCE_MIN.max(4 * self.usual) && self.answered > vitals.silent_since.get()
    }

    /// Returns the number of slow rounds in a row, if there are several, and the response time in the last two.
    fn slowness(&self, vitals: &Vitals) -> Option<(usize, Micros)> {
        let rounds = vitals.rounds().take_while(|time| *time > self.slow_time()).count();
        (rounds > 1 && self.usual > 0).then(|| (rounds, vitals.rounds().take(2).fold(u64::MAX, u64::min)))
    }
}

fn describe_excess(vitals: &Vitals, kind: Kind, excess: Excess, peer: Outcomes) -> String {
    let what = match (kind.is_flaw, vitals.flawed_status.load(Relaxed)) {
        (false, _) => "failed or got no response".to_owned(),
        (true, 0) => "got a response whose body stalled".to_owned(),
        (true, status) => format!("were refused, the last with {status}"),
    };
    let elsewhere = format!("{} of {}", peer.failures(), peer.attempts());
    format!(
        "{} of its last {} requests {what}, against {elsewhere} elsewhere",
        excess.failures, excess.attempts
    )
}

fn milliseconds(time: Micros) -> String {
    format!("{:.*} ms", usize::from(time < 10 * MILLISECOND), time as f64 / 1e3)
}
