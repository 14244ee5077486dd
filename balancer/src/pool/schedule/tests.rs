use super::*;
use proptest::prelude::*;

#[test]
fn equal_weights_take_turns() {
    assert_eq!(turns(&[100, 100, 100]), [0, 1, 2]);
    assert_eq!(turns(&[7]), [0]);
    assert_eq!(turns(&[]), [0u16; 0]);
}

#[test]
fn turns_of_a_heavy_endpoint_are_spread_out() {
    assert_eq!(turns(&[500, 100, 100]), [0, 0, 1, 0, 2, 0, 0]);
    assert_eq!(strides(&[4, 2, 1]), [0, 1, 0, 2, 0, 1, 0]);
}

proptest! {
    #[test]
    fn turns_follow_weights(weights in prop::collection::vec(1u32..=1000, 1..40)) {
        let turns = turns(&weights);
        let total: u64 = weights.iter().map(|&w| u64::from(w)).sum();
        prop_assert!(turns.len() as u64 <= TURNS_MAX + weights.len() as u64);
        for (i, &w) in weights.iter().enumerate() {
            let has = turns.iter().filter(|&&t| usize::from(t) == i).count() as f64;
            let want = turns.len() as f64 * f64::from(w) / total as f64;
            prop_assert!(has >= 1.0 && (has - want).abs() <= 2.0 + want * 0.05, "{has} of {want}");
        }
    }

    #[test]
    fn equal_weights_are_exactly_fair(n in 1usize..200, w in 1u32..1000) {
        let order: Vec<u16> = (0..n as u16).collect();
        prop_assert_eq!(turns(&vec![w; n]), order);
    }

    /// Both algorithms give each endpoint the same number of turns.
    #[test]
    fn strides_match_smooth_counts(weights in prop::collection::vec(1u64..=50, 1..20)) {
        let sorted = |mut turns: Vec<u16>| { turns.sort_unstable(); turns };
        let total = weights.iter().sum();
        prop_assert_eq!(sorted(strides(&weights)), sorted(smooth(&weights, total)));
    }
}
