//! Clock and fsync faults of a node's simulated machine.

use std::fmt;
use std::time::Duration;

/// The behaviour of a simulated machine. The default has no faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The wall clock's offset in seconds.
    pub wall_s: i64,
    /// Whether the wall clock alternates between the offset and the real time.
    pub swings: bool,
    /// The speed of the monotonic clock in percent. Must be at least 10.
    pub clock_percent: u32,
    /// The delay added to each fsync, cut short by the heal. [`Duration::MAX`] blocks until the heal.
    pub sync_late: Duration,
}

impl Default for Machine {
    fn default() -> Self {
        Self { wall_s: 0, swings: false, clock_percent: 100, sync_late: Duration::ZERO }
    }
}

impl Machine {
    /// Combines two behaviours. Wall clock offsets are added, and the other fields take the worse value.
    pub fn and(self, other: Self) -> Self {
        let off = |machine: &Self| machine.clock_percent.abs_diff(100);
        Self {
            wall_s: self.wall_s + other.wall_s,
            swings: self.swings || other.swings,
            clock_percent: if off(&other) > off(&self) { other.clock_percent } else { self.clock_percent },
            sync_late: self.sync_late.max(other.sync_late),
        }
    }
}

/// The form used in histories and logs, such as `wall clock +3600 s, clock at 200 %`.
impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let swings = if self.swings { " (alternating)" } else { "" };
        let late = self.sync_late;
        let parts = [
            (self.wall_s != 0).then(|| format!("wall clock {:+} s{swings}", self.wall_s)),
            (self.clock_percent != 100).then(|| format!("clock at {} %", self.clock_percent)),
            (late == Duration::MAX).then(|| "syncs hang".to_owned()),
            (!late.is_zero() && late < Duration::MAX).then(|| format!("syncs {late:?} late")),
        ];
        let said: Vec<String> = parts.into_iter().flatten().collect();
        f.write_str(if said.is_empty() { "no faults" } else { "" })?;
        f.write_str(&said.join(", "))
    }
}
