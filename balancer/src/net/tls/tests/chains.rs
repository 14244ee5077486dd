//! Several certificates for one name, and the issuers in a certificate file.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, SignatureAlgorithm,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, NamedGroup, SignatureScheme};

use super::*;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn write(dir: &Path, file: &str, pem: &str, key: &KeyPair) -> Certificate {
    let files = Certificate { cert: dir.join(format!("{file}.pem")), key: dir.join(format!("{file}.key")) };
    std::fs::write(&files.cert, pem).unwrap();
    std::fs::write(&files.key, key.serialize_pem()).unwrap();
    files
}

/// Returns the parameters of a certificate with the subject `CN={subject}`.
fn params(subject: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name.push(DnType::CommonName, subject);
    params
}

fn self_signed(
    dir: &Path,
    file: &str,
    host: &str,
    kind: &'static SignatureAlgorithm,
    until: SystemTime,
) -> Certificate {
    let (mut params, key) = (params(file, &[host]), KeyPair::generate_for(kind).unwrap());
    params.not_after = until.into();
    write(dir, file, &params.self_signed(&key).unwrap().pem(), &key)
}

fn load(certificates: &[Certificate]) -> Certificates {
    Certificates::load(&Tls { certificates: certificates.to_vec(), auto: false, allow_tls12: true }).unwrap()
}

fn subject(der: &[u8]) -> String {
    flux_tls::CertificateInfo::parse(der).unwrap().subject.replace("CN=", "")
}

/// Accepts any certificate, and offers only these signature schemes.
#[derive(Debug)]
struct Offers(Vec<SignatureScheme>);

impl ServerCertVerifier for Offers {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

/// Connects as a client that lists `groups`, and sends a key share for the first.
async fn connect(
    certificates: &Certificates,
    host: &'static str,
    schemes: &[SignatureScheme],
    groups: &[NamedGroup],
) -> std::io::Result<rustls::ClientConnection> {
    let mut provider = flux_tls::provider();
    provider.kx_groups.retain(|group| groups.contains(&group.name()));
    provider.kx_groups.sort_by_key(|group| group.name() != groups[0]);
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Offers(schemes.to_vec())))
        .with_no_client_auth();
    let ((client, server), acceptor) = (tokio::io::duplex(1 << 16), certificates.acceptor(&Arc::default()));
    let client = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(host.try_into().unwrap(), client);
    Ok(tokio::join!(client, Box::pin(acceptor.accept(server))).0?.into_inner().1)
}

/// Returns the subject of the certificate that a client gets. The client does not list the curve P-384.
async fn served(certificates: &Certificates, host: &'static str, schemes: &[SignatureScheme]) -> String {
    match connect(certificates, host, schemes, &[NamedGroup::X25519, NamedGroup::secp256r1]).await {
        Ok(client) => subject(&client.peer_certificates().unwrap()[0]),
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn key_exchange_takes_one_round_trip_and_p384_is_the_last_choice() {
    use NamedGroup::{X25519, secp256r1, secp384r1};
    let (dir, key) = (tempfile::tempdir().unwrap(), KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap());
    let pem = CertificateParams::new(["a.example".to_owned()]).unwrap().self_signed(&key).unwrap().pem();
    let files = vec![write(dir.path(), "a", &pem, &key)];
    let certificates =
        Certificates::load(&Tls { certificates: files, allow_tls12: true, auto: false }).unwrap();
    for groups in [&[X25519, secp256r1, secp384r1][..], &[secp256r1, secp384r1, X25519], &[secp384r1]] {
        let schemes = [SignatureScheme::ECDSA_NISTP256_SHA256];
        let client = connect(&certificates, "a.example", &schemes, groups).await.unwrap();
        assert_eq!(client.negotiated_key_exchange_group().unwrap().name(), groups[0]);
        assert_eq!(client.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}

#[tokio::test]
async fn each_client_gets_a_certificate_that_it_can_use() {
    use SignatureScheme::{ECDSA_NISTP256_SHA256 as P256, ECDSA_NISTP384_SHA384 as P384, ED25519};
    let dir = tempfile::tempdir().unwrap();
    let (past, future) = (SystemTime::now() - DAY, SystemTime::now() + DAY);
    let files = [
        ("p384", "a.example", &PKCS_ECDSA_P384_SHA384, future),
        ("other", "other.test", &PKCS_ECDSA_P256_SHA256, future),
        ("expired", "a.example", &PKCS_ECDSA_P256_SHA256, past),
        ("p256", "a.example", &PKCS_ECDSA_P256_SHA256, future),
        ("expired-b", "b.example", &PKCS_ECDSA_P256_SHA256, past),
        ("wildcard", "*.example", &PKCS_ED25519, future),
    ];
    let certificates =
        load(&files.map(|(file, host, kind, until)| self_signed(dir.path(), file, host, kind, until)));
    // A client sends no server name for an IP address.
    let cases: [(_, &[_], _); 9] = [
        ("a.example", &[P384], "p384"),
        ("a.example", &[P256], "p256"),
        ("a.example", &[P384, P256, ED25519], "p256"),
        ("a.example", &[ED25519], "wildcard"),
        ("b.example", &[P256, ED25519], "wildcard"),
        ("b.example", &[P256], "expired-b"),
        ("127.0.0.1", &[P256], "p256"),
        ("unknown.test", &[P256], "p256"),
        ("127.0.0.1", &[ED25519], "wildcard"),
    ];
    for (host, schemes, want) in cases {
        assert_eq!(served(&certificates, host, schemes).await, want, "{host} with {schemes:?}");
    }
}

#[tokio::test]
async fn client_without_ecdsa_gets_the_rsa_certificate() {
    use SignatureScheme::{ECDSA_NISTP256_SHA256 as P256, RSA_PSS_SHA256 as RSA};
    let dir = tempfile::tempdir().unwrap();
    // ring cannot generate RSA keys.
    let arguments = "req -x509 -newkey rsa:2048 -nodes -keyout rsa.key -out rsa.pem -config /dev/null -subj /CN=rsa \
                     -addext subjectAltName=DNS:a.example";
    let output = std::process::Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(dir.path())
        .output()
        .expect("openssl is installed");
    assert!(output.status.success(), "{output:?}");
    let certificates = load(&[
        self_signed(dir.path(), "ecdsa", "a.example", &PKCS_ECDSA_P256_SHA256, SystemTime::now() + DAY),
        Certificate { cert: dir.path().join("rsa.pem"), key: dir.path().join("rsa.key") },
    ]);
    assert_eq!(served(&certificates, "a.example", &[RSA]).await, "rsa");
    assert_eq!(served(&certificates, "a.example", &[P256, RSA]).await, "ecdsa");
}

#[test]
fn certificate_that_expires_while_in_use_yields_to_another() {
    let (dir, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
    let files = [("short", now + DAY), ("long", now + 3 * DAY)]
        .map(|(file, until)| self_signed(dir.path(), file, "a.example", &PKCS_ED25519, until));
    let names = Names::load(&files).unwrap();
    let served = |time| subject(&names.find(Some("a.example"), time, |_| Support::Yes).cert[0]);
    assert_eq!([served(now), served(now + 2 * DAY)], ["short", "long"]);
}

#[test]
fn expired_renewal_keeps_its_own_predecessor() {
    let (dir, now) = (tempfile::tempdir().unwrap(), SystemTime::now());
    let issue = |file, kind, until| self_signed(dir.path(), file, "a.example", kind, until);
    let certificates = load(&[
        issue("first", &PKCS_ECDSA_P256_SHA256, now + DAY),
        issue("second", &PKCS_ED25519, now + DAY),
    ]);
    let before = certificates.expiries();
    issue("second", &PKCS_ED25519, now - DAY);
    certificates.reload().unwrap_err();
    assert_eq!(certificates.expiries(), before);
}

#[test]
fn defects_of_a_chain_cause_warnings() {
    let dir = tempfile::tempdir().unwrap();
    let ca = |name, issuer: Option<&CertifiedIssuer<'static, KeyPair>>| {
        let (mut params, key) = (params(name, &[]), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        match issuer {
            Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    };
    let root = ca("root", None);
    let upper = ca("upper", Some(&root));
    let (lower, namesake) = (ca("lower", Some(&upper)), ca("lower", Some(&upper)));
    let key = KeyPair::generate().unwrap();
    let mut for_clients = params("leaf", &["a.example"]);
    for_clients.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let [leaf, nameless, for_clients] = [params("leaf", &["a.example"]), params("leaf", &[]), for_clients]
        .map(|params| params.signed_by(&key, &lower).unwrap().pem());
    let own = params("leaf", &["a.example"]).self_signed(&key).unwrap().pem();
    let [root, upper, lower, namesake] = [root, upper, lower, namesake].map(|ca| ca.pem());
    let cases: [(&[&str], &str, &str); 11] = [
        (&[&own], "leaf", ""),
        (&[&leaf, &lower, &upper], "leaf lower upper", ""),
        (&[&leaf, &root, &upper, &lower], "leaf lower upper root", ""),
        (&[&upper, &lower, &leaf], "leaf lower upper", ""),
        (&[&leaf, &leaf, &lower], "leaf lower leaf", ""),
        (&[&leaf], "leaf", "lacks the certificate of the issuer \"CN=lower\""),
        (&[&leaf, &root], "leaf root", "lacks the certificate of the issuer \"CN=lower\""),
        (&[&leaf, &lower, &root], "leaf lower root", "lacks the certificate of the issuer \"CN=upper\""),
        (&[&leaf, &namesake], "leaf lower", "did not sign"),
        (&[&nameless, &lower], "leaf lower", "names no host"),
        (&[&for_clients, &lower], "leaf lower", "not for servers"),
    ];
    for (index, (pems, order, warning)) in cases.into_iter().enumerate() {
        let certificates = load(&[write(dir.path(), "a", &pems.concat(), &key)]);
        let sent: Vec<_> =
            certificates.resolver.0.load().chains[0].key.cert.iter().map(|der| subject(der)).collect();
        assert_eq!(sent.join(" "), order, "case {index}");
        let warnings = certificates.warnings();
        assert_eq!(warnings.len(), usize::from(!warning.is_empty()), "case {index}: {warnings:?}");
        assert!(
            warnings.iter().all(|text| text.contains("a.pem: ") && text.contains(warning)),
            "{warnings:?}"
        );
    }
}
