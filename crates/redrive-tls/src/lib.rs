//! TLS client configuration for HTTPS calls to handlers, span collectors and schema registries.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::Verifier;

use redrive_topology::text_file;

/// The certificate authorities that a client trusts.
#[derive(Clone, Copy, Debug)]
pub enum Trust<'a> {
    /// No authorities. Used for plain HTTP, which must work on a machine without a trust store.
    Nobody,
    /// The system trust store, plus the authorities in an optional PEM file.
    System(Option<&'a Path>),
}

/// TLS could not be configured. The topology or the machine needs fixing.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("ca-file `{}` cannot be used: {why}", path.display())]
    File { path: PathBuf, why: String },
    #[error(transparent)]
    Library(#[from] rustls::Error),
}

/// Builds a client configuration without a client certificate.
pub fn client(trust: Trust<'_>) -> Result<ClientConfig, TlsError> {
    // Prefer the provider that the application has installed.
    let provider = CryptoProvider::get_default()
        .cloned()
        .unwrap_or_else(|| Arc::new(ring::default_provider()));
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?;
    let builder = match trust {
        Trust::Nobody => builder.with_root_certificates(RootCertStore::empty()),
        Trust::System(ca_file) => {
            let extra_roots = ca_file.map(authorities).transpose()?.unwrap_or_default();
            let system = Verifier::new_with_extra_roots(extra_roots, provider)?;
            // `dangerous()` is the only way to set a custom verifier. This one checks the chain and
            // the host name as the platform does.
            builder
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(system))
        }
    };
    Ok(builder.with_no_client_auth())
}

fn authorities(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let file = |why: String| TlsError::File {
        path: path.to_owned(),
        why,
    };
    let pem = match text_file::read_named(path) {
        // The text between the certificates may have any encoding.
        Err(text_file::TextError::NotUtf8(_)) => std::fs::read(path).map_err(Into::into),
        text => text.map(String::into_bytes),
    };
    let pem = pem.map_err(|error| file(error.to_string()))?;
    match CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err(file("it holds no certificate in PEM form".to_owned())),
        all => all.map_err(|error| file(error.to_string())),
    }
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
