use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use expect_test::expect;
use proptest::prelude::*;

use super::passwords::WAITING_PER_CLIENT_MAX;
use super::*;

/// A valid hash, for tests that check no password.
const HASH: &str = "$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC";

fn credentials(pair: &str) -> Credentials {
    Credentials::parse(format!("Basic {}", STANDARD.encode(pair)).as_bytes()).unwrap()
}

fn users(pairs: &[(&str, &str)]) -> Arc<Users> {
    let line = |(name, password): &(&str, &str)| format!("{name}:{}\n", bcrypt::hash(password, 4).unwrap());
    Arc::new(Users::new(htpasswd::parse(&pairs.iter().map(line).collect::<String>())))
}

#[test]
fn deny_wins_over_allow_and_an_unreadable_address_is_refused() {
    let list = |text: &str| vec![text.parse().unwrap()];
    let policy = Policy { allow: Some(list("10.0.0.0/8")), deny: list("10.9.0.0/16"), ..Policy::default() };
    let clients = ["10.1.0.1", "::ffff:10.1.0.1", "10.9.0.1", "::ffff:10.9.0.1", "11.0.0.1", "::1", "x"];
    assert_eq!(
        clients.map(|client| policy.admits(client.parse().ok())),
        [true, true, false, false, false, false, false]
    );
    assert!(!Policy { deny: list("10.0.0.0/8"), ..Policy::default() }.admits(None));
}

#[test]
fn ordinary_variations_of_a_file_give_the_same_users() {
    let plain = htpasswd::parse(&format!("ann:{HASH}\nbob:{HASH}\n"));
    assert_eq!((plain.hashes.len(), plain.problems.len()), (2, 0));
    for text in [
        format!("\u{feff}ann:{HASH}\r\nbob:{HASH}"),
        format!("ann:{HASH} # until: May\nbob:{HASH}\t#sales"),
        format!("ann:{HASH}\rbob:{HASH}\r"),
        format!("# staff\n\n  ann:{HASH}  \nbob : {HASH}:Bob, sales\n\n"),
    ] {
        assert_eq!(htpasswd::parse(&flux_input::file::text_lossy(text.as_bytes())), plain, "{text:?}");
    }
}

#[test]
fn unusable_lines_are_reported_without_their_secrets() {
    let lines = [
        "hunter2".to_owned(),
        "md5:$apr1$salt$0123456789012345678901".to_owned(),
        "plain:hunter2".to_owned(),
        format!("compose:{}", HASH.replace('$', "$$")),
        format!("short:{}", &HASH[..50]),
        format!("slow:{}", HASH.replace("$05$", "$31$")),
        format!("twice:{HASH}\ntwice:{HASH}"),
        format!("{}:{HASH}", "x".repeat(256)),
    ];
    let file = htpasswd::parse(&lines.join("\n"));
    assert!(file.hashes.is_empty());
    expect![[r#"
        line 1: expected NAME:HASH; add users with htpasswd -B FILE NAME
        line 2: the password of "md5" is not hashed with bcrypt; set it again with htpasswd -B
        line 3: the password of "plain" is not hashed with bcrypt; set it again with htpasswd -B
        line 4: the password of "compose" has doubled dollar signs; write each one once
        line 5: the password of "short" has a damaged hash; set it again with htpasswd -B
        line 6: the password of "slow" has a bcrypt cost outside 4 to 17; set it again with htpasswd -B
        line 8: the user "twice" appears twice; remove one line
        line 9: a name must have at most 255 bytes and no control characters"#]]
    .assert_eq(&file.problems.join("\n"));
}

#[test]
fn oversized_file_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("users"), "#".repeat((1 << 20) + 1)).unwrap();
    let error = UsersFile::load(dir.path().join("users")).unwrap_err();
    assert!(error.ends_with("larger than the limit of 1 MiB"), "{error}");
}

#[test]
fn unknown_user_is_checked_against_a_real_hash_and_refused() {
    let users = users(&[("ann", "a:1"), ("bob", "a:1")]);
    assert!(users.hash_for("eve").is_some());
    assert_eq!(users.hash_for("eve"), users.hash_for("eve"));
    assert!(!users.verify(&credentials("eve:a:1")));
    assert!(users.verify(&credentials("ann:a:1")));
}

#[tokio::test]
async fn one_address_cannot_fill_the_queue_or_lock_out_known_credentials() {
    let (checker, users) = (PasswordChecker::new(1), users(&[("ann", "a"), ("bob", "b")]));
    let (flooder, other) = ("2001:db8::1".parse().ok(), "2001:db8:1::1".parse().ok());
    let check = async |pair: &str, client| checker.check(users.clone(), &credentials(pair), client).await;
    assert_eq!(check("ann:a", flooder).await, Ok(true));
    let neighbour = "2001:db8::2".parse().ok();
    let places: Vec<_> =
        (0..WAITING_PER_CLIENT_MAX).map(|n| checker.enqueue(neighbour, [n as u8; 32]).unwrap()).collect();
    assert_eq!(check("ann:x", flooder).await, Err(Busy));
    assert_eq!(check("ann:a", flooder).await, Ok(true));
    assert_eq!(check("bob:b", other).await, Ok(true));
    drop(places);
    assert_eq!(check("ann:x", flooder).await, Ok(false));
}

#[tokio::test]
async fn concurrent_requests_with_the_same_credentials_share_one_place() {
    let (checker, users, ann) = (PasswordChecker::new(1), users(&[("ann", "a")]), credentials("ann:a"));
    let checks = (0..200).map(|_| checker.check(users.clone(), &ann, None));
    assert!(futures_util::future::join_all(checks).await.iter().all(|result| *result == Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn requests_wait_for_the_running_check_of_their_credentials() {
    // The paused clock passes every timeout while the hash is computed.
    let file = htpasswd::parse(&format!("ann:{}", bcrypt::hash("a", 8).unwrap()));
    let (checker, users, ann) = (PasswordChecker::new(1), Arc::new(Users::new(file)), credentials("ann:a"));
    let checks = (0..3).map(|last| checker.check(users.clone(), &ann, Some([10, 0, 0, last].into())));
    assert_eq!(futures_util::future::join_all(checks).await, [Ok(true), Ok(true), Ok(true)]);
}

proptest! {
    #[test]
    fn any_text_yields_only_bcrypt_hashes(text in "([a-c:# \r\n$2y0]|\\PC|\\$2y\\$05\\$[a.]{53}){0,12}") {
        prop_assert!(htpasswd::parse(&text).hashes.values().all(|hash| hash.parse::<bcrypt::HashParts>().is_ok()));
    }
}
