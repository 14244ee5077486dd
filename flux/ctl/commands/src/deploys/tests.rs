use flux_client::check_version;

use super::flags::{Steps, margin, steps};

#[test]
fn steps_accept_ordinary_spellings() {
    for text in ["10,50,100", "10%, 50%, 100%", " 10 ,50,100,"] {
        assert_eq!(steps(text), Ok(Steps(vec![10, 50, 100])), "{text}");
    }
    for text in ["", "0,100", "50,10", "10,10", "101", "0.5", "10 50", "-5"] {
        assert!(steps(text).is_err(), "{text}");
    }
}

#[test]
fn a_margin_needs_its_percent_sign() {
    for (text, fraction) in [("1%", 0.01), ("0.5 %", 0.005), ("0", 0.0), ("100%", 1.0)] {
        assert_eq!(margin(text), Ok(fraction), "{text}");
    }
    for text in ["0.01", "5", "-1%", "101%", "NaN%", "1,5%", "%"] {
        assert!(margin(text).is_err(), "{text}");
    }
}

#[test]
fn a_version_cannot_leave_its_directory_or_become_a_flag() {
    for label in ["v2", "1.10.0-rc_1", "2026-01-02"] {
        assert_eq!(check_version(label), Ok(()), "{label}");
    }
    for label in ["", "..", "v1..2", ".v", "-rf", "a/b", "a b", "a;b", "é", &"v".repeat(129)] {
        assert!(check_version(label).is_err(), "{label}");
    }
}
