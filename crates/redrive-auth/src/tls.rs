//! The TLS configuration of a client: whom it trusts, and its own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, SignatureScheme};

use self::authorities::Authorities;
use crate::Reloaded;
use redrive_topology::model::ClientCertificate;
use redrive_topology::text_file;

mod authorities;

/// The certificate authorities that a client trusts.
#[derive(Clone, Copy, Debug)]
pub enum Trust<'a> {
    /// No authorities. Used for plain HTTP, which must work on a machine without a trust store.
    Nobody,
    /// The system trust store, plus the authorities in an optional PEM file.
    System(Option<&'a Path>),
}

impl<'a> Trust<'a> {
    /// What a client needs for URLs with this scheme.
    pub fn for_scheme(scheme: &str, ca_file: Option<&'a Path>) -> Self {
        match scheme {
            "http" => Self::Nobody,
            _ => Self::System(ca_file),
        }
    }
}

/// TLS could not be configured. The topology or the machine needs fixing.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("ca-file `{}` cannot be used: {why}", path.display())]
    File { path: PathBuf, why: String },
    #[error("the client certificate cannot be used: {why}")]
    Certificate { why: String },
    #[error(
        "the system's certificate authorities cannot be used: {why}; install them, or set `ca-file`"
    )]
    System { why: String },
    #[error(transparent)]
    Library(#[from] rustls::Error),
}

/// Builds a client configuration. New connections use the certificate and the authorities that the
/// files hold then.
pub fn client(
    trust: Trust<'_>,
    certificate: Option<&ClientCertificate>,
) -> Result<ClientConfig, TlsError> {
    // Prefer the provider that the application has installed.
    #[allow(
        deprecated,
        reason = "ring lacks post-quantum key exchange, but aws-lc would be a second large C build"
    )]
    let provider = CryptoProvider::get_default()
        .cloned()
        .unwrap_or_else(|| Arc::new(ring::default_provider()));
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?;
    let builder = match trust {
        Trust::Nobody => builder.with_root_certificates(RootCertStore::empty()),
        Trust::System(ca_file) => {
            let authorities = Authorities::new(ca_file, &provider)?;
            // `dangerous()` is the only way to set a custom verifier. This one checks the chain and
            // the host name.
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(authorities))
        }
    };
    let Some(files) = certificate.cloned() else {
        return Ok(builder.with_no_client_auth());
    };
    let key = Reloaded::new("cert-file", move || certified_key(&files, &provider))
        .map_err(|why| TlsError::Certificate { why })?;
    let mut config = builder.with_client_cert_resolver(Arc::new(key));
    // A resumed session would keep the identity of the previous certificate.
    config.resumption = Resumption::disabled();
    Ok(config)
}

impl ResolvesClientCert for Reloaded<CertifiedKey> {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Fails if the key is not that of the certificate, as happens while the files are being replaced.
fn certified_key(
    files: &ClientCertificate,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    let in_file = |path: &Path, why: String| format!("`{}`: {why}", path.display());
    let ClientCertificate {
        cert_file,
        key_file,
    } = files;
    let chain = certificates(cert_file).map_err(|why| in_file(cert_file, why))?;
    let key = read_pem(key_file).map_err(|why| in_file(key_file, why))?;
    // The parser's message may quote the file.
    let key = PrivateKeyDer::from_pem_slice(&key).map_err(|_| {
        in_file(
            key_file,
            "it holds no unencrypted private key in PEM form".into(),
        )
    })?;
    let key = provider.key_provider.load_private_key(key);
    let key = key.map_err(|error| in_file(key_file, error.to_string()))?;
    // rustls compares them with a parser that refuses X.509 version 1, which many servers accept.
    let is_its_key = key
        .public_key()
        .zip(chain.first())
        .is_none_or(|(public, own)| own.windows(public.len()).any(|part| *part == *public));
    if !is_its_key {
        let why = format!("it is not the key of `{}`", cert_file.display());
        return Err(in_file(key_file, why));
    }
    Ok(CertifiedKey::new(chain, key))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(&read_pem(path)?).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err("it holds no certificate in PEM form".to_owned()),
        all => all.map_err(|error| error.to_string()),
    }
}

fn read_pem(path: &Path) -> Result<Vec<u8>, String> {
    let pem = match text_file::read_named(path) {
        // The text between the certificates may have any encoding.
        Err(text_file::TextError::NotUtf8(_)) => std::fs::read(path).map_err(Into::into),
        text => text.map(String::into_bytes),
    };
    pem.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn fixture(name: &str) -> PathBuf {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/it/fixtures/tls");
        folder.join(name)
    }

    #[allow(deprecated, reason = "the clients use ring")]
    pub(super) fn provider() -> CryptoProvider {
        ring::default_provider()
    }

    #[test]
    fn a_client_certificate_of_version_1_is_used_with_its_own_key_only() {
        let with = |key| {
            let files = ClientCertificate {
                cert_file: fixture("version-1.pem"),
                key_file: fixture(key),
            };
            certified_key(&files, &provider())
        };
        with("self-signed.key").unwrap();
        assert!(
            with("client-1.key")
                .unwrap_err()
                .contains("is not the key of")
        );
    }

    #[test]
    fn a_bundle_may_have_comments_in_another_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let pem = include_bytes!("../../../tests/it/fixtures/tls/ca.pem");
        std::fs::write(&file, [b"friendlyName: caf\xe9\n".as_slice(), pem].concat()).unwrap();
        assert_eq!(certificates(file.path()).unwrap().len(), 1);
    }
}
