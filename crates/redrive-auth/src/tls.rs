//! The TLS configuration of a client: whom it trusts, and its own certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, SignatureScheme};
use rustls_platform_verifier::Verifier;

use crate::Reloaded;
use redrive_topology::model::ClientCertificate;
use redrive_topology::text_file;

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
    #[error(transparent)]
    Library(#[from] rustls::Error),
}

/// Builds a client configuration. New connections use the certificate that its files hold then.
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
            let extra_roots = ca_file.map(authorities).transpose()?.unwrap_or_default();
            let system = Verifier::new_with_extra_roots(extra_roots, Arc::clone(&provider))?;
            // `dangerous()` is the only way to set a custom verifier. This one checks the chain and
            // the host name as the platform does.
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(system))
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
    CertifiedKey::from_der(chain, key, provider).map_err(|error| {
        let why = if matches!(error, rustls::Error::InconsistentKeys(_)) {
            format!("it is not the key of `{}`", cert_file.display())
        } else {
            error.to_string()
        };
        in_file(key_file, why)
    })
}

fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    certificates(path).map_err(|why| TlsError::File {
        path: path.to_owned(),
        why,
    })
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

    #[test]
    fn a_bundle_may_have_comments_in_another_encoding() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let pem = include_bytes!("../../../tests/it/fixtures/tls/ca.pem");
        std::fs::write(&file, [b"friendlyName: caf\xe9\n".as_slice(), pem].concat()).unwrap();
        assert_eq!(authorities(file.path()).unwrap().len(), 1);
    }
}
