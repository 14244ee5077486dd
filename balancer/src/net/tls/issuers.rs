//! Checks that a certificate chain leads from the server's certificate towards a root.
//!
//! A browser fetches or remembers a missing intermediate certificate, but most other clients fail. The operator's own test
//! therefore often passes.
//!
//! A certificate that a private root CA has signed directly looks like one without its intermediate. Appending the root's
//! certificate to the file ends that warning.

use std::time::UNIX_EPOCH;

use flux_tls::{CertificateInfo, Roots};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};

/// Moves each issuer behind the certificate that it signed, as some clients require, and describes the defects of `chain`.
/// The server's certificate must be first.
pub fn sort_and_check(chain: &mut [CertificateDer<'static>]) -> Vec<String> {
    let infos: Option<Vec<_>> = chain.iter().map(|der| CertificateInfo::parse(der)).collect();
    let Some(mut infos) = infos else { return Vec::new() };
    let mut linked = 1;
    while !is_self_issued(&infos[linked - 1])
        && let Some(offset) = infos[linked..].iter().position(|info| info.subject == infos[linked - 1].issuer)
    {
        infos[linked..=linked + offset].rotate_right(1);
        chain[linked..=linked + offset].rotate_right(1);
        linked += 1;
    }
    let (own, last) = (&infos[0], &infos[linked - 1]);
    let verify = |roots: &RootCertStore| verify(chain, own, roots);
    let mut defects = Vec::new();
    // A chain need not include its root. But it is suspect if it has no issuer at all, or continues after a gap.
    let is_stray = |info: &CertificateInfo| infos[..linked].iter().all(|other| other.subject != info.subject);
    if !is_self_issued(last)
        && (linked == 1 || infos[linked..].iter().any(is_stray))
        && !Roots::load(None).is_ok_and(|system| verify(&system.store).is_ok())
    {
        defects.push(format!(
            "the chain lacks the certificate of the issuer {:?}, so clients that do not have it will fail; append that \
             intermediate certificate, or use the CA's full chain file. If the issuer is a private root CA, appending \
             it ends this warning",
            last.issuer
        ));
    }
    let mut issuers = RootCertStore::empty();
    issuers.add_parsable_certificates(chain[1..].iter().cloned());
    match verify(&issuers) {
        Err(Error::InvalidCertificate(CertificateError::BadSignature)) if linked > 1 => defects.push(format!(
            "the intermediate certificate {:?} has the issuer's name, but did not sign the server's certificate; use the \
             chain that came with the certificate",
            own.issuer
        )),
        Err(Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        )) => defects.push("the certificate is not for servers; issue it with the extended key usage serverAuth".into()),
        _ => {}
    }
    defects
}

fn is_self_issued(info: &CertificateInfo) -> bool {
    info.subject == info.issuer
}

/// Verifies `chain` as a client would on the first day of `own`, its first certificate. Dates have their own warnings.
fn verify(chain: &[CertificateDer<'_>], own: &CertificateInfo, roots: &RootCertStore) -> Result<(), Error> {
    let time = UnixTime::since_unix_epoch(own.not_before.duration_since(UNIX_EPOCH).unwrap_or_default());
    let algorithms = flux_tls::provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(&chain[0])?,
        roots,
        &chain[1..],
        time,
        algorithms,
    )
}
