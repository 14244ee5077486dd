//! Applies link rules to packets. It does no I/O: time is an argument, and all randomness comes from one seed.
//!
//! Each link direction has its own rule, queue and random number generator, so links do not influence each other.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::time::Duration;

use crate::plan;
use crate::plan::links::{Host, Link, Rule};

/// The maximum number of packets in flight per direction. Further packets are dropped. With a 300 ms delay and
/// 1,400-byte packets, this still allows 4 MB/s.
const QUEUE_PACKETS_MAX: usize = 1_000;
/// The buffer of a throttled link, measured in transmission time.
const BUFFER: Duration = Duration::from_secs(1);
/// The extra delay of a reordered packet.
const HOLD_US: std::ops::RangeInclusive<u64> = 2_000..=20_000;
/// The maximum number of new connections tracked during a `silence` fault. Further ones are blackholed too.
const FLOWS_MAX: usize = 10_000;

/// The switch that every packet passes.
#[derive(Debug)]
pub(super) struct Switch {
    hosts: usize,
    /// Indexed by `from * hosts + to`.
    lines: Vec<Line>,
    flights: BinaryHeap<Reverse<Flight>>,
    /// A packet counter that preserves order among packets due at the same time.
    taken: u64,
    /// TCP connections that began since a link went silent.
    young: BTreeSet<Flow>,
    dropped: u64,
}

/// One direction between two hosts.
#[derive(Debug)]
struct Line {
    rule: Rule,
    rng: fastrand::Rng,
    queued: usize,
    /// When a throttled link finishes sending its buffer.
    free_at: Duration,
    /// The arrival time of the last packet that was not reordered.
    last_due: Duration,
}

/// A packet in flight.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Flight {
    due: Duration,
    number: u64,
    from: Host,
    to: Host,
    packet: Vec<u8>,
}

/// Both ends of a TCP connection, the lower one first.
type Flow = ((u32, u16), (u32, u16));

impl Switch {
    /// Creates a switch without faults.
    pub(super) fn new(seed: u64, hosts: usize) -> Self {
        let line = |number: usize| Line {
            rule: Rule::default(),
            rng: plan::rng(seed, &format!("link {} > {}", number / hosts, number % hosts)),
            queued: 0,
            free_at: Duration::ZERO,
            last_due: Duration::ZERO,
        };
        Self {
            hosts,
            lines: (0..hosts * hosts).map(line).collect(),
            flights: BinaryHeap::new(),
            taken: 0,
            young: BTreeSet::new(),
            dropped: 0,
        }
    }

    /// Sets the rule of a direction. Packets in flight keep their arrival times, but a cut drops them.
    pub(super) fn set(&mut self, (from, to): Link, rule: Rule) {
        let line = &mut self.lines[from * self.hosts + to];
        if rule.silent && !line.rule.silent {
            self.young.clear();
        }
        line.rule = rule;
    }

    /// Accepts a packet for forwarding.
    pub(super) fn take(&mut self, now: Duration, (from, to): Link, mut packet: Vec<u8>) {
        let old = self.is_old(&packet);
        let line = &mut self.lines[from * self.hosts + to];
        let Some(due) = line.due(now, &packet, old) else {
            self.dropped += 1;
            return;
        };
        if line.draws(line.rule.reset) {
            reset(&mut packet);
        }
        if line.draws(line.rule.corrupt) {
            flip_a_bit(&mut packet, &mut line.rng);
        }
        let copies = if line.draws(line.rule.duplicate) { 2 } else { 1 };
        line.queued += copies;
        for packet in std::iter::repeat_n(packet, copies) {
            self.taken += 1;
            self.flights.push(Reverse(Flight { due, number: self.taken, from, to, packet }));
        }
    }

    /// Returns the next packet due by `now`, with its destination.
    pub(super) fn give(&mut self, now: Duration) -> Option<(Host, Vec<u8>)> {
        while self.next_due()? <= now {
            let Reverse(flight) = self.flights.pop()?;
            let line = &mut self.lines[flight.from * self.hosts + flight.to];
            line.queued -= 1;
            if !line.rule.cut {
                return Some((flight.to, flight.packet));
            }
            self.dropped += 1;
        }
        None
    }

    /// When the next packet arrives.
    pub(super) fn next_due(&self) -> Option<Duration> {
        self.flights.peek().map(|Reverse(flight)| flight.due)
    }

    /// The number of packets dropped for any reason.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Whether this belongs to a TCP connection that began before a link went silent.
    fn is_old(&mut self, packet: &[u8]) -> bool {
        if !self.lines.iter().any(|line| line.rule.silent) {
            return false;
        }
        let Some((flow, begins)) = flow(packet) else { return false };
        if begins && self.young.len() < FLOWS_MAX {
            self.young.insert(flow);
        }
        !self.young.contains(&flow)
    }
}

impl Line {
    /// Returns the arrival time of a packet sent at `now`, or `None` if it is dropped.
    fn due(&mut self, now: Duration, packet: &[u8], old: bool) -> Option<Duration> {
        let rule = self.rule;
        let bytes = packet.len();
        if rule.bytes_max.is_some_and(|max| bytes > max) || rule.blocks_http2 && begins_http2(packet) {
            return None;
        }
        if rule.cut || rule.silent && old || self.draws(rule.loss) || self.queued >= QUEUE_PACKETS_MAX {
            return None;
        }
        let mut sent = now;
        if let Some(rate) = rule.bytes_per_s {
            let begins = self.free_at.max(now);
            if begins - now > BUFFER {
                return None;
            }
            sent = begins + Duration::from_secs_f64(bytes as f64 / f64::from(rate.max(1)));
            self.free_at = sent;
        }
        let jitter = Duration::from_micros(self.rng.u64(0..=rule.jitter.as_micros() as u64));
        let due = (sent + rule.delay + jitter).max(self.last_due);
        if self.draws(rule.reorder) {
            return Some(due + Duration::from_micros(self.rng.u64(HOLD_US)));
        }
        self.last_due = due;
        Some(due)
    }

    fn draws(&mut self, percent: u8) -> bool {
        percent > 0 && self.rng.u8(..100) < percent
    }
}

/// Returns the destination address, or `None` if the packet is not IPv4.
pub(super) fn destination(packet: &[u8]) -> Option<[u8; 4]> {
    (packet.first()? >> 4 == 4).then(|| packet.get(16..20)?.try_into().ok())?
}

/// Returns whether the packet has the preface of HTTP/2, or TLS's ALPN extension with only `h2` (RFC 7301, section 3.1).
fn begins_http2(packet: &[u8]) -> bool {
    let marks: [&[u8]; 2] = [b"PRI * HTTP/2.0", b"\x00\x10\x00\x05\x00\x03\x02h2"];
    marks.into_iter().any(|mark| packet.windows(mark.len()).any(|bytes| bytes == mark))
}

/// The IP protocol number of TCP, and TCP's flags (RFC 9293, section 3.1).
const TCP: u8 = 6;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

/// Returns a TCP segment's connection, and whether the segment opens it (SYN without ACK).
fn flow(packet: &[u8]) -> Option<(Flow, bool)> {
    let to = destination(packet)?;
    let from: [u8; 4] = packet.get(12..16)?.try_into().ok()?;
    let segment = packet.get(header_len(packet)..)?;
    let port = |at: usize| Some(u16::from_be_bytes(segment.get(at..at + 2)?.try_into().ok()?));
    let ends = [(u32::from_be_bytes(from), port(0)?), (u32::from_be_bytes(to), port(2)?)];
    let flags = *segment.get(13)?;
    let flow = (ends[0].min(ends[1]), ends[0].max(ends[1]));
    (packet[9] == TCP).then_some((flow, flags & (SYN | ACK) == SYN))
}

/// Turns a TCP segment into a reset, unless it opens a connection. The receiver closes the connection and responds to
/// later segments with its own reset, so both ends notice.
fn reset(packet: &mut [u8]) {
    if flow(packet).is_none_or(|(_, begins)| begins) {
        return;
    }
    // Skip the ports and the sequence and acknowledgement numbers.
    let begin = header_len(packet) + 12;
    let Some([offset, flags, _, _, high, low]) = packet.get_mut(begin..begin + 6) else { return };
    let before = u16::from_be_bytes([*offset, *flags]);
    *flags = RST | ACK;
    let after = u16::from_be_bytes([*offset, *flags]);
    // Update the checksum incrementally in one's complement arithmetic (RFC 1624, section 3).
    let sum = u32::from(!u16::from_be_bytes([*high, *low])) + u32::from(!before) + u32::from(after);
    let sum = (sum & 0xffff) + (sum >> 16);
    let sum = (sum & 0xffff) + (sum >> 16);
    [*high, *low] = (!(sum as u16)).to_be_bytes();
}

/// The length of the IP header, from its IHL field.
fn header_len(packet: &[u8]) -> usize {
    usize::from(packet[0] & 0x0f) * 4
}

/// Flips a bit after the IP header, so that the packet is routed correctly but fails its TCP or UDP checksum.
fn flip_a_bit(packet: &mut [u8], rng: &mut fastrand::Rng) {
    let begin = if packet.is_empty() { 0 } else { header_len(packet) };
    if begin < packet.len() {
        packet[rng.usize(begin..packet.len())] ^= 1 << rng.u8(..8);
    }
}

#[cfg(test)]
mod tests;
