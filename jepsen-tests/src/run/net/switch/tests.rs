use std::time::Duration;

use proptest::prelude::*;

use super::{BUFFER, QUEUE_PACKETS_MAX, Switch};
use crate::plan::links::{Link, Rule};

const MS: Duration = Duration::from_millis(1);

/// An IPv4 TCP segment with these flags, and a number as its content.
fn segment(from: (u8, u16), to: (u8, u16), flags: u8, content: u32) -> Vec<u8> {
    let mut packet = vec![0; 44];
    packet[0] = 0x45;
    packet[9] = 6;
    packet[12..16].copy_from_slice(&[10, 88, 0, from.0]);
    packet[16..20].copy_from_slice(&[10, 88, 0, to.0]);
    packet[20..22].copy_from_slice(&from.1.to_be_bytes());
    packet[22..24].copy_from_slice(&to.1.to_be_bytes());
    packet[33] = flags;
    packet[40..].copy_from_slice(&content.to_be_bytes());
    packet
}

fn numbered(content: u32) -> Vec<u8> {
    segment((1, 1_000), (2, 80), 0x10, content)
}

fn content(packet: &[u8]) -> u32 {
    u32::from_be_bytes(packet[40..44].try_into().expect("four bytes"))
}

/// Sends `count` packets, `every` apart, over a link with `rule`. Returns the arrivals and their times.
fn sent(seed: u64, rule: Rule, count: u32, every: Duration) -> Vec<(Duration, Vec<u8>)> {
    let mut switch = Switch::new(seed, 3);
    switch.set((1, 2), rule);
    let mut arrived = Vec::new();
    for number in 0..count {
        let now = every * number;
        drain(&mut switch, now, &mut arrived);
        switch.take(now, (1, 2), numbered(number));
    }
    drain(&mut switch, Duration::MAX, &mut arrived);
    arrived
}

fn drain(switch: &mut Switch, now: Duration, arrived: &mut Vec<(Duration, Vec<u8>)>) {
    while let Some(due) = switch.next_due().filter(|due| *due <= now) {
        if let Some((to, packet)) = switch.give(due) {
            assert_eq!(to, 2);
            arrived.push((due, packet));
        }
    }
}

/// Returns the links that deliver a packet.
fn pass(switch: &mut Switch, links: &[Link]) -> Vec<Link> {
    let arrives = |(from, to): &Link| {
        switch.take(Duration::ZERO, (*from, *to), numbered(0));
        switch.give(Duration::ZERO).is_some_and(|(at, _)| at == *to)
    };
    links.iter().copied().filter(arrives).collect()
}

const ALL: [Link; 6] = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)];

#[test]
fn a_cut_is_one_way_and_heals() {
    let mut switch = Switch::new(1, 3);
    assert_eq!(pass(&mut switch, &ALL), ALL);
    switch.set((1, 2), Rule::CUT);
    assert_eq!(pass(&mut switch, &ALL), [(0, 1), (0, 2), (1, 0), (2, 0), (2, 1)]);
    switch.set((1, 2), Rule::default());
    assert_eq!(pass(&mut switch, &ALL), ALL);
}

#[test]
fn cut_drops_packets_in_flight() {
    let mut switch = Switch::new(1, 3);
    switch.set((1, 2), Rule { delay: 10 * MS, ..Rule::default() });
    switch.take(Duration::ZERO, (1, 2), numbered(1));
    switch.set((1, 2), Rule::CUT);
    assert_eq!(switch.give(20 * MS), None);
    assert_eq!(switch.dropped(), 1);
}

#[test]
fn silence_affects_only_existing_connections() {
    const SYN: u8 = 0x02;
    const ACK: u8 = 0x10;
    let (client, server, later) = ((1, 1_000), (2, 80), (1, 1_001));
    let mut switch = Switch::new(1, 3);
    let passes = |switch: &mut Switch, link: Link, packet: Vec<u8>| {
        switch.take(Duration::ZERO, link, packet);
        switch.give(Duration::ZERO).is_some()
    };
    assert!(passes(&mut switch, (1, 2), segment(client, server, SYN, 0)));
    let silent = Rule { silent: true, ..Rule::default() };
    switch.set((1, 2), silent);
    switch.set((2, 1), silent);
    assert!(!passes(&mut switch, (1, 2), segment(client, server, ACK, 1)));
    assert!(!passes(&mut switch, (2, 1), segment(server, client, ACK, 1)));
    assert!(
        !passes(&mut switch, (2, 1), segment(server, later, SYN | ACK, 0)),
        "no SYN opened this connection"
    );
    assert!(passes(&mut switch, (1, 2), segment(later, server, SYN, 0)));
    assert!(passes(&mut switch, (2, 1), segment(server, later, SYN | ACK, 0)));
    assert!(passes(&mut switch, (1, 2), segment(later, server, ACK, 1)));
    switch.set((1, 2), Rule::default());
    switch.set((2, 1), Rule::default());
    assert!(passes(&mut switch, (1, 2), segment(client, server, ACK, 1)));
}

#[test]
fn fault_rates_match_percentages() {
    let many = |rule| sent(7, rule, 20_000, MS);
    let lost = 20_000 - many(Rule { loss: 30, ..Rule::default() }).len();
    assert!((5_500..6_500).contains(&lost), "{lost} of 20 000 lost at 30 %");
    let twice = many(Rule { duplicate: 10, ..Rule::default() }).len() - 20_000;
    assert!((1_700..2_300).contains(&twice), "{twice} of 20 000 doubled at 10 %");
    let arrived = many(Rule { corrupt: 20, ..Rule::default() });
    let numbers = arrived.iter().zip(0..);
    let bad: Vec<u32> = numbers
        .map(|((_, packet), number)| {
            let bits = packet.iter().zip(numbered(number)).map(|(is, was)| (is ^ was).count_ones()).sum();
            assert_eq!(packet[..20], numbered(number)[..20], "the IP header stays");
            bits
        })
        .filter(|bits| *bits > 0)
        .collect();
    assert!((3_500..4_500).contains(&bad.len()), "{} of 20 000 corrupted at 20 %", bad.len());
    assert!(bad.iter().all(|bits| *bits == 1), "one bit each");
}

/// The one's complement sum of the packet's words, which a correct checksum update preserves (RFC 1071).
fn sum(packet: &[u8]) -> u64 {
    let words = packet.chunks(2).map(|word| u64::from(u16::from_be_bytes([word[0], word[1]])));
    words.sum::<u64>() % 0xffff
}

#[test]
fn injected_reset_is_a_valid_segment() {
    const RST_ACK: u8 = 0x14;
    let (client, server) = ((1, 1_000), (2, 80));
    let arrives = |flags: u8| {
        let was = segment(client, server, flags, 7);
        let mut switch = Switch::new(1, 3);
        switch.set((1, 2), Rule { reset: 100, ..Rule::default() });
        switch.take(Duration::ZERO, (1, 2), was.clone());
        let (_, is) = switch.give(Duration::ZERO).expect("the packet arrives");
        assert_eq!(sum(&is), sum(&was), "the checksum must stay valid");
        assert_eq!((&is[..33], &is[38..]), (&was[..33], &was[38..]), "connection, numbers and content stay");
        is[33]
    };
    for flags in [0x10, 0x11, 0x12, 0x18] {
        assert_eq!(arrives(flags), RST_ACK);
    }
    assert_eq!(arrives(0x02), 0x02, "there is no connection yet");
}

#[test]
fn throttled_link_matches_its_rate() {
    // 44-byte packets, at about ten times the link's rate.
    let arrived = sent(1, Rule { bytes_per_s: Some(8_000), ..Rule::default() }, 20_000, MS / 2);
    let last = arrived.last().expect("some arrive").0;
    let rate = arrived.len() as f64 * 44.0 / last.as_secs_f64();
    assert!((7_500.0..8_100.0).contains(&rate), "{rate} bytes/s");
    let longest = arrived.iter().map(|(due, packet)| *due - MS / 2 * content(packet)).max();
    assert!(
        longest.expect("some arrive") < BUFFER + 10 * MS,
        "queueing delay exceeds the buffer: {longest:?}"
    );
}

#[test]
fn reordered_packets_still_arrive() {
    let arrived = sent(3, Rule { reorder: 25, ..Rule::default() }, 2_000, MS);
    assert_eq!(arrived.len(), 2_000);
    let overtaken = arrived.windows(2).filter(|pair| content(&pair[0].1) > content(&pair[1].1)).count();
    assert!(overtaken > 200, "{overtaken} overtaken at 25 %");
}

#[test]
fn memory_is_bounded() {
    let mut switch = Switch::new(1, 3);
    switch.set((1, 2), Rule { delay: Duration::from_secs(3_600), ..Rule::default() });
    for number in 0..10_000 {
        switch.take(Duration::ZERO, (1, 2), numbered(number));
    }
    assert_eq!(switch.flights.len(), QUEUE_PACKETS_MAX);
    assert_eq!(switch.dropped(), 10_000 - QUEUE_PACKETS_MAX as u64);
}

#[test]
fn truncated_packets_do_not_panic() {
    let mut switch = Switch::new(1, 3);
    let mess = Rule { silent: true, corrupt: 100, reset: 100, duplicate: 100, ..Rule::default() };
    switch.set((1, 2), mess);
    let whole = numbered(1);
    for len in 0..whole.len() {
        switch.take(Duration::ZERO, (1, 2), whole[..len].to_vec());
        switch.take(Duration::ZERO, (1, 2), vec![0x4f; len]);
        super::destination(&whole[..len]);
    }
    while switch.give(Duration::MAX).is_some() {}
}

#[test]
fn only_large_packets_are_lost_on_a_path_with_a_wrong_mtu() {
    let arrivals = |bytes_max| sent(1, Rule { bytes_max: Some(bytes_max), ..Rule::default() }, 3, MS).len();
    assert_eq!([arrivals(numbered(0).len()), arrivals(numbered(0).len() - 1)], [3, 0]);
}

fn rules() -> impl Strategy<Value = Rule> {
    let share = || 0_u8..=60;
    let shares = (share(), share(), share(), share());
    let times = (0_u64..300, 0_u64..100, proptest::option::of(1_000_u32..1_000_000));
    (shares, times).prop_map(|((loss, duplicate, reorder, corrupt), (delay, jitter, bytes_per_s))| Rule {
        delay: Duration::from_millis(delay),
        jitter: Duration::from_millis(jitter),
        loss,
        duplicate,
        reorder,
        corrupt,
        bytes_per_s,
        ..Rule::default()
    })
}

proptest! {
    #[test]
    fn seed_determines_delivery(rule in rules(), seed in 0_u64..1_000) {
        prop_assert_eq!(sent(seed, rule, 200, MS), sent(seed, rule, 200, MS));
    }

    #[test]
    fn delay_has_bounds_and_order_is_kept(rule in rules(), seed in 0_u64..1_000) {
        let rule = Rule { reorder: 0, corrupt: 0, duplicate: 0, bytes_per_s: None, ..rule };
        let arrived = sent(seed, rule, 300, MS);
        prop_assert!(arrived.is_sorted_by_key(|(_, packet)| content(packet)));
        for (due, packet) in arrived {
            let took = due - MS * content(&packet);
            prop_assert!((rule.delay..=rule.delay + rule.jitter).contains(&took), "{took:?} under {rule}");
        }
    }

    #[test]
    fn packets_arrive_at_most_twice_and_never_early(rule in rules(), seed in 0_u64..1_000) {
        let rule = Rule { corrupt: 0, ..rule };
        let mut seen = [0_u8; 300];
        for (due, packet) in sent(seed, rule, 300, MS) {
            let number = content(&packet);
            prop_assert!(due >= MS * number + rule.delay);
            seen[number as usize] += 1;
        }
        prop_assert!(seen.iter().all(|times| *times <= 2));
    }

    #[test]
    fn one_link_does_not_disturb_another(rule in rules(), seed in 0_u64..1_000) {
        let run = |noise: bool| {
            let mut switch = Switch::new(seed, 3);
            switch.set((1, 2), rule);
            switch.set((2, 1), rule);
            let mut arrived = Vec::new();
            for number in 0..100 {
                if noise {
                    switch.take(MS * number, (2, 1), numbered(number));
                }
                switch.take(MS * number, (1, 2), numbered(number));
            }
            while let Some(due) = switch.next_due() {
                arrived.extend(switch.give(due).filter(|(to, _)| *to == 2).map(|got| (due, got)));
            }
            arrived
        };
        prop_assert_eq!(run(false), run(true));
    }
}
