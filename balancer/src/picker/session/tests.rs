use super::*;
use proptest::prelude::*;

const SECRET: &str = "a secret of thirty-two bytes ...";
const NOW: u64 = 1_800_000_000;

fn signer(secrets: &[&str]) -> Signer {
    Signer::new(&secrets.iter().map(|&s| s.to_owned()).collect::<Vec<_>>())
        .expect("the secrets are long enough")
}

#[test]
fn cookie_verifies_with_any_configured_secret() {
    let cookie = signer(&[SECRET]).issue(7, NOW);
    expect_test::expect!["1.0000000000000007.6b49d200.f2a457fbb70ae6ffc105aabfef6b8a1f"].assert_eq(&cookie);
    let session = Some(Session { endpoint: 7, issued: NOW });
    assert_eq!(signer(&[SECRET]).read(&cookie, NOW + 9), session);
    assert_eq!(signer(&["another secret, as long", SECRET]).read(&cookie, NOW), session);
    assert_eq!(signer(&["another secret, as long"]).read(&cookie, NOW), None);
}

#[test]
fn expired_or_future_cookie_is_rejected() {
    let signer = signer(&[SECRET]);
    let cookie = signer.issue(u64::MAX, NOW);
    assert!(signer.read(&cookie, NOW + COOKIE_AGE - 1).is_some());
    assert!(signer.read(&cookie, NOW + COOKIE_AGE).is_none());
    assert!(signer.read(&cookie, NOW - SKEW_MAX).is_some());
    assert!(signer.read(&cookie, NOW - SKEW_MAX - 1).is_none());
}

#[test]
fn short_secret_is_rejected_and_debug_hides_secrets() {
    assert_eq!(Signer::new(&["short".to_owned()]).err(), Some(SecretTooShort(5)));
    assert_eq!(Signer::new(&[]).err(), Some(SecretTooShort(0)));
    assert_eq!(format!("{:?}", signer(&[SECRET])), "Signer(1 secrets)");
}

#[test]
fn malformed_cookie_is_rejected() {
    let signer = signer(&[SECRET]);
    for text in ["", "1", "1...", "1.7.7.", "2.7.7.7", "1.+7.7.7", "1.7.7.7.7", "client-7", "1.é.7.7"] {
        assert_eq!(signer.read(text, NOW), None, "{text}");
    }
}

proptest! {
    /// Replaces one character at a random position.
    #[test]
    fn modified_cookie_is_rejected(endpoint: u64, at in 0usize..60, with in "[0-9a-f.]") {
        let signer = signer(&[SECRET]);
        let cookie = signer.issue(endpoint, NOW);
        let at = at % cookie.len();
        let changed = format!("{}{with}{}", &cookie[..at], &cookie[at + 1..]);
        let session = signer.read(&changed, NOW);
        prop_assert_eq!(session.is_some(), changed == cookie);
    }

    #[test]
    fn arbitrary_input_is_rejected(text in ".{0,80}", now: u64) {
        prop_assert_eq!(signer(&[SECRET]).read(&text, now % (1 << 60)), None);
    }
}
