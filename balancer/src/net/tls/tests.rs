use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::*;

mod chains;

/// Writes a certificate for `names` with its key.
fn made(dir: &Path, file: &str, names: &[&str]) -> Certificate {
    let names: Vec<String> = names.iter().map(|n| (*n).to_owned()).collect();
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    let (cert, key) = (dir.join(format!("{file}.pem")), dir.join(format!("{file}.key")));
    std::fs::write(&cert, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
    Certificate { cert, key }
}

fn der(names: &Names, asked: Option<&str>) -> Vec<u8> {
    names.find(asked, SystemTime::now(), |_| Support::Yes).cert[0].to_vec()
}

#[test]
fn server_name_selects_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let a = made(dir.path(), "a", &["a.example"]);
    let b = made(dir.path(), "b", &["*.b.example", "B.example"]);
    let names = Names::load(&[a, b]).unwrap();
    let (first, second) = (der(&names, None), der(&names, Some("b.example")));
    assert_ne!(first, second);
    assert_eq!(der(&names, Some("A.Example")), first);
    assert_eq!(der(&names, Some("x.b.example")), second);
    for stranger in ["x.y.b.example", "example", "c.example"] {
        assert_eq!(der(&names, Some(stranger)), first, "{stranger}");
    }
}

#[test]
fn errors_name_the_unusable_file() {
    let dir = tempfile::tempdir().unwrap();
    let (a, b) = (made(dir.path(), "a", &["a.example"]), made(dir.path(), "b", &["b.example"]));
    let text = |c: Certificate| Names::load(&[c]).unwrap_err().to_string();
    let mixed = text(Certificate { cert: a.cert.clone(), key: b.key });
    assert!(mixed.contains("b.key: is not the key of") && mixed.contains("a.pem"), "{mixed}");
    let absent = text(Certificate { cert: PathBuf::from("/nowhere/x.pem"), key: a.key.clone() });
    assert!(absent.starts_with("/nowhere/x.pem: cannot read a certificate in PEM"), "{absent}");
    let swapped = text(Certificate { cert: a.key, key: a.cert });
    assert!(swapped.contains("a.key: contains no certificate"), "{swapped}");
}

#[test]
fn failed_reload_keeps_previous_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let a = made(dir.path(), "a", &["a.example"]);
    let settings = Tls { certificates: vec![a.clone()], auto: false, allow_tls12: true };
    let certificates = Certificates::load(&settings).unwrap();
    let before = der(&certificates.resolver.0.load(), None);
    std::fs::write(&a.cert, "half of a").unwrap();
    certificates.reload().unwrap_err();
    assert_eq!(der(&certificates.resolver.0.load(), None), before);
    made(dir.path(), "a", &["a.example"]);
    certificates.reload().unwrap();
    assert_ne!(der(&certificates.resolver.0.load(), None), before);
}

/// Some tools set the permissions of a key last, after its content is final.
#[test]
fn permission_change_triggers_reload() {
    let dir = tempfile::tempdir().unwrap();
    let a = made(dir.path(), "a", &["a.example"]);
    let certificates =
        Certificates::load(&Tls { certificates: vec![a.clone()], auto: false, allow_tls12: true }).unwrap();
    assert!(certificates.reload_if_changed().is_none(), "nothing has changed");
    // File timestamps have a resolution of several milliseconds.
    let deadline = Instant::now() + Duration::from_secs(15);
    let mut modes = [0o600, 0o400].into_iter().cycle();
    while certificates.reload_if_changed().is_none() {
        assert!(Instant::now() < deadline, "the permission change was not detected");
        let mode = modes.next().expect("the cycle is infinite");
        std::fs::set_permissions(&a.key, Permissions::from_mode(mode)).unwrap();
    }
}

#[test]
fn ordinary_variations_of_the_files_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let (a, other) = (made(dir.path(), "a", &["a.example"]), made(dir.path(), "b", &["b.example"]));
    let [cert, key, other] =
        [&a.cert, &a.key, &other.cert].map(|path| std::fs::read_to_string(path).unwrap());
    let want = der(&Names::load(std::slice::from_ref(&a)).unwrap(), None);
    let der_key = flux_tls::pem::private_key(&a.key).unwrap().secret_der().to_vec();
    let variations: [fn(&str) -> Vec<u8>; 7] = [
        |pem| format!("\u{feff}{pem}").into(),
        |pem| pem.replace('\n', "\r\n").into(),
        |pem| [b"Bag Attributes\n  name: caf\xe9\n", pem.as_bytes(), b"the end"].concat(),
        |pem| format!("  {}", pem.replace('\n', " \n  ")).into(),
        |pem| pem.replace('\n', " ").into(),
        |pem| pem.replace('\n', "\\n").into(),
        |pem| format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ];
    let mut cases: Vec<_> = variations.iter().map(|vary| (vary(&cert), vary(&key), 1)).collect();
    cases.push((want.clone(), der_key, 1));
    cases.push((format!("{key}{cert}").into(), format!("{cert}{key}").into(), 1));
    // A reversed chain, concatenated without a line break.
    cases.push((format!("{}{cert}", other.trim()).into(), key.into(), 2));
    for (index, (cert, key, length)) in cases.into_iter().enumerate() {
        std::fs::write(&a.cert, cert).unwrap();
        std::fs::write(&a.key, key).unwrap();
        let names = Names::load(std::slice::from_ref(&a)).unwrap_or_else(|e| panic!("case {index}: {e}"));
        assert_eq!(
            (der(&names, None), names.chains[0].key.cert.len()),
            (want.clone(), length),
            "case {index}"
        );
    }
}

#[test]
fn errors_name_what_a_key_file_holds() {
    let dir = tempfile::tempdir().unwrap();
    let a = made(dir.path(), "a", &["a.example"]);
    let block = |label, body| format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n");
    for (contents, cause) in [
        (block("ENCRYPTED PRIVATE KEY", "AAAA"), "passphrase"),
        (block("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAAAA"), "passphrase"),
        (block("OPENSSH PRIVATE KEY", "AAAA"), "SSH key"),
        (block("PUBLIC KEY", "AAAA"), "public key"),
        (block("PRIVATE KEY", "AAAA"), "unsupported type"),
        (block("PRIVATE KEY", "A?A"), "base64"),
        (block("PRIVATE KEY", "AAAA") + "-\0-\0", "UTF-16"),
        ("-----BEGIN PRIVATE KEY-----\nAAAA".to_owned(), "incomplete"),
        ("0\x03\x02\x01\x03".to_owned(), "PKCS#12"),
        (" ".repeat((1 << 20) + 1), "limit of 1 MiB"),
    ] {
        std::fs::write(&a.key, contents).unwrap();
        let error = Names::load(std::slice::from_ref(&a)).unwrap_err().to_string();
        assert!(error.contains("a.key: ") && error.contains(cause), "{cause}: {error}");
    }
}

/// A new certificate is often not yet valid for a moment, because the issuer's clock is ahead.
#[test]
fn certificate_is_held_back_until_it_is_valid() {
    let dir = tempfile::tempdir().unwrap();
    let a = made(dir.path(), "a", &["a.example"]);
    let certificates =
        Certificates::load(&Tls { certificates: vec![a.clone()], auto: false, allow_tls12: true }).unwrap();
    let served = || der(&certificates.resolver.0.load(), None);
    let before = served();
    let (mut params, key) = (rcgen::CertificateParams::default(), rcgen::KeyPair::generate().unwrap());
    params.not_before = (SystemTime::now() + Duration::from_secs(3)).into();
    std::fs::write(&a.cert, params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(&a.key, key.serialize_pem()).unwrap();
    let error = certificates.reload_if_changed().expect("the files changed").unwrap_err();
    assert!(error.to_string().contains("not yet valid") && served() == before, "{error}");
    let deadline = Instant::now() + Duration::from_secs(15);
    while certificates.reload_if_changed().is_none() {
        assert!(Instant::now() < deadline, "the certificate was not loaded again");
        std::thread::park_timeout(Duration::from_millis(50));
    }
    assert_ne!(served(), before);
}
