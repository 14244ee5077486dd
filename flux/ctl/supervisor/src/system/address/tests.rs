use std::collections::HashSet;

/// The kernel chooses among some 7,000 ports, so it would repeat one of 400 almost certainly.
#[test]
fn claimed_port_is_not_chosen_again() {
    let claims: Vec<_> = (0..400).map(|_| super::free_port(None).expect("a free port")).collect();
    assert_eq!(claims.iter().map(|(port, _)| port).collect::<HashSet<_>>().len(), claims.len());
}
