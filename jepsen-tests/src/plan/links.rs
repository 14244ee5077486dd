//! Network fault rules for links. Hosts are numbered: 0 runs the clients, and n runs node n.

use std::fmt;
use std::time::Duration;

/// A host of the network.
pub type Host = usize;
/// The host that runs all clients and watchers.
pub const CLIENTS: Host = 0;

/// One direction between two hosts: from, to.
pub type Link = (Host, Host);

/// How one direction of a link treats packets. The default delivers them immediately, intact and in order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// Drops all packets.
    pub cut: bool,
    /// Drops packets of TCP connections that began before the rule, like a firewall that lost its state.
    pub silent: bool,
    /// Drops the packets with which a client begins HTTP/2, like a firewall that inspects them.
    pub blocks_http2: bool,
    /// The fixed delay of every packet.
    pub delay: Duration,
    /// The maximum additional random delay. Packet order is preserved.
    pub jitter: Duration,
    /// The percentage of packets dropped.
    pub loss: u8,
    /// The percentage of packets duplicated.
    pub duplicate: u8,
    /// The percentage of packets reordered.
    pub reorder: u8,
    /// The percentage of packets with a flipped bit.
    pub corrupt: u8,
    /// The percentage of TCP segments turned into resets.
    pub reset: u8,
    /// The bandwidth limit. Packets that exceed a one-second buffer are dropped.
    pub bytes_per_s: Option<u32>,
    /// Larger packets are dropped without notice, as on a path with a wrong MTU.
    pub bytes_max: Option<usize>,
}

impl Rule {
    /// Drops all packets.
    pub const CUT: Self = Self {
        cut: true,
        silent: false,
        blocks_http2: false,
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        loss: 0,
        duplicate: 0,
        reorder: 0,
        corrupt: 0,
        reset: 0,
        bytes_per_s: None,
        bytes_max: None,
    };

    /// Combines two rules, taking the worse value of each field.
    pub fn and(self, other: Self) -> Self {
        Self {
            cut: self.cut || other.cut,
            silent: self.silent || other.silent,
            blocks_http2: self.blocks_http2 || other.blocks_http2,
            delay: self.delay.max(other.delay),
            jitter: self.jitter.max(other.jitter),
            loss: self.loss.max(other.loss),
            duplicate: self.duplicate.max(other.duplicate),
            reorder: self.reorder.max(other.reorder),
            corrupt: self.corrupt.max(other.corrupt),
            reset: self.reset.max(other.reset),
            bytes_per_s: [self.bytes_per_s, other.bytes_per_s].into_iter().flatten().min(),
            bytes_max: [self.bytes_max, other.bytes_max].into_iter().flatten().min(),
        }
    }
}

/// The form used in histories and logs, such as `delay 40ms, jitter 12ms, loss 5 %`.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let flag = |on: bool, name: &str| on.then(|| name.to_owned());
        let time = |time: Duration, name: &str| (!time.is_zero()).then(|| format!("{name} {time:?}"));
        let share = |percent: u8, name: &str| (percent > 0).then(|| format!("{name} {percent} %"));
        let parts = [
            flag(self.cut, "cut"),
            flag(self.silent, "silent"),
            flag(self.blocks_http2, "no HTTP/2"),
            time(self.delay, "delay"),
            time(self.jitter, "jitter"),
            share(self.loss, "loss"),
            share(self.duplicate, "duplicate"),
            share(self.reorder, "reorder"),
            share(self.corrupt, "corrupt"),
            share(self.reset, "reset"),
            self.bytes_per_s.map(|bytes| format!("{bytes} bytes/s")),
            self.bytes_max.map(|bytes| format!("packets up to {bytes} bytes")),
        ];
        let said: Vec<String> = parts.into_iter().flatten().collect();
        f.write_str(if said.is_empty() { "nothing" } else { "" })?;
        f.write_str(&said.join(", "))
    }
}
