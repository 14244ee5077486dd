//! Reads certificates and private keys from PEM or DER files, and names the cause if a file holds something else.

use std::io;
use std::path::Path;

use flux_input::file::{self, Streams};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::Error;

/// Maximum size of a certificate or key file. A chain takes a few kilobytes.
const MEBIBYTES_MAX: u64 = 1;

/// Maximum size of a CA bundle. Those of operating systems take up to 1 MiB.
const BUNDLE_MEBIBYTES_MAX: u64 = 4;

/// The first byte of every DER certificate and key.
const DER_SEQUENCE: u8 = 0x30;

const ENCRYPTED: &str =
    "the key is protected by a passphrase; decrypt it with: openssl pkey -in FILE -out NEW_FILE";

/// The text between a BEGIN line and its END line.
struct Block {
    label: String,
    body: String,
}

enum Contents {
    Pem(Vec<Block>),
    Der(Vec<u8>),
}

/// Returns the certificates in the order of the file. The list is never empty.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    read_certificates(path, MEBIBYTES_MAX).map_err(|why| Error::new(path, why))
}

/// Like [`certificates`], with the size limit of a CA bundle.
pub(crate) fn bundle(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    read_certificates(path, BUNDLE_MEBIBYTES_MAX).map_err(|why| Error::new(path, why))
}

/// Returns the first private key of the file.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    read_private_key(path).map_err(|why| Error::new(path, why))
}

/// Writes a certificate in PEM.
#[cfg(feature = "issue")]
pub fn encode_certificate(der: &[u8]) -> String {
    const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = "-----BEGIN CERTIFICATE-----\n".to_owned();
    for line in der.chunks(48) {
        for group in line.chunks(3) {
            let bits =
                (0..3).fold(0, |bits, at| (bits << 8) | usize::from(group.get(at).copied().unwrap_or(0)));
            let digit = |at: usize| char::from(BASE64[(bits >> (18 - 6 * at)) & 63]);
            text.extend((0..4).map(|at| if at <= group.len() { digit(at) } else { '=' }));
        }
        text.push('\n');
    }
    text + "-----END CERTIFICATE-----\n"
}

fn read_certificates(path: &Path, mebibytes_max: u64) -> Result<Vec<CertificateDer<'static>>, String> {
    let blocks = match contents(path, "a certificate", mebibytes_max)? {
        Contents::Pem(blocks) => blocks,
        Contents::Der(bytes) => {
            return match x509_parser::parse_x509_certificate(&bytes) {
                Ok(([], _)) => Ok(vec![CertificateDer::from(bytes.clone())]),
                _ => Err(binary("certificate")),
            };
        }
    };
    let chain = blocks.iter().filter(|block| block.label == "CERTIFICATE").map(Block::decode);
    let chain = chain.collect::<Result<Vec<_>, _>>()?;
    if chain.is_empty() {
        return Err(format!("contains no certificate; {}", describe(&blocks, "CERTIFICATE")));
    }
    Ok(chain)
}

fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let blocks = match contents(path, "a private key", MEBIBYTES_MAX)? {
        Contents::Pem(blocks) => blocks,
        Contents::Der(bytes) => {
            return PrivateKeyDer::try_from(bytes).map_err(|_| binary("unencrypted private key"));
        }
    };
    let is_key =
        |block: &&Block| matches!(&*block.label, "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY");
    match blocks.iter().find(is_key) {
        Some(block) if block.body.contains("ENCRYPTED") && block.body.contains("Proc-Type:") => {
            Err(ENCRYPTED.into())
        }
        Some(block) => block.decode(),
        None if blocks.iter().any(|block| block.label == "ENCRYPTED PRIVATE KEY") => Err(ENCRYPTED.into()),
        None => Err(format!("contains no private key; {}", describe(&blocks, "PRIVATE KEY"))),
    }
}

fn contents(path: &Path, what: &str, mebibytes_max: u64) -> Result<Contents, String> {
    let bytes = file::read(path, mebibytes_max, Streams::AllowSlow).map_err(|error| {
        let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
        let remedy = if is_denied { "; make this process's user the owner of the file" } else { "" };
        format!("cannot read {what} in PEM: {error}{remedy}")
    })?;
    // The blocks are ASCII, and the text around them may be in any encoding.
    let text = file::text_lossy(&bytes);
    let blocks = blocks(&text)?;
    let is_der = blocks.is_empty() && bytes.first() == Some(&DER_SEQUENCE);
    // The blocks in such a part would be overlooked.
    if !is_der && text.contains('\0') {
        return Err("has a part in UTF-16, or other binary data; save the whole file as UTF-8".to_owned());
    }
    Ok(if is_der { Contents::Der(bytes) } else { Contents::Pem(blocks) })
}

/// Finds the blocks wherever they are. Pasting and concatenating often add indentation or byte order marks, or remove
/// line breaks.
fn blocks(text: &str) -> Result<Vec<Block>, String> {
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let (mut blocks, mut rest) = (Vec::new(), text.as_str());
    while let Some((before, after)) = rest.split_once("-----BEGIN ") {
        rest = after;
        let is_comment = before.rsplit(['\n', '\r']).next().is_some_and(|line| line.contains('#'));
        if is_comment {
            continue;
        }
        let block = after.split_once("-----").and_then(|(label, after)| {
            let (body, after) = after.split_once(&format!("-----END {label}-----"))?;
            Some((Block { label: label.to_owned(), body: body.to_owned() }, after))
        });
        let (block, after) = block.ok_or("the file is incomplete: a BEGIN line has no matching END line")?;
        blocks.push(block);
        rest = after;
    }
    Ok(blocks)
}

impl Block {
    fn decode<T: PemObject>(&self) -> Result<T, String> {
        let (label, base64) = (&self.label, self.body.split_whitespace().collect::<String>());
        T::from_pem_slice(format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n").as_bytes())
            .map_err(|_| {
                format!("its {label} block is damaged: the text is not valid base64; copy the file again")
            })
    }
}

/// Says what a file holds instead of a block with the label `wanted`.
fn describe(blocks: &[Block], wanted: &str) -> String {
    let found = match blocks.first().map_or("", |block| block.label.as_str()) {
        "CERTIFICATE" => "it holds a certificate, so cert and key may be swapped",
        "OPENSSH PRIVATE KEY" => "it holds an SSH key, which TLS cannot use",
        "PKCS7" => "it holds a PKCS#7 bundle; convert it with: openssl pkcs7 -print_certs -in FILE",
        "TRUSTED CERTIFICATE" => "it is in OpenSSL's trust format; convert it with: openssl x509 -in FILE",
        label if label.ends_with("PRIVATE KEY") && wanted == "CERTIFICATE" => {
            "it holds a private key, so cert and key may be swapped"
        }
        label if label.ends_with("PUBLIC KEY") => "it holds a public key",
        label if label.ends_with("REQUEST") => {
            "it holds a signing request; use the file that the authority returned"
        }
        _ => return format!("PEM begins with -----BEGIN {wanted}-----"),
    };
    found.to_owned()
}

fn binary(wanted: &str) -> String {
    format!(
        "the file is binary, but not a single {wanted} in DER; convert a PKCS#12 file (.p12, .pfx) with: \
         openssl pkcs12 -in FILE -nodes -out NEW_FILE"
    )
}
