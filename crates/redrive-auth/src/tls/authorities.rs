//! Verifies a server's certificate against trust files that change while the process runs.

use std::error::Error as StdError;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};
use rustls_platform_verifier::Verifier;

use super::{TlsError, certificates};
use crate::Reloaded;

/// The system's trust store is large, so it is read this rarely while it accepts the server.
const SYSTEM_MAX_AGE: Duration = Duration::from_secs(300);

/// The authorities of `ca-file` and of the system. At least one of them is there.
#[derive(Debug)]
pub(super) struct Authorities {
    file: Option<Reloaded<CaFile>>,
    system: Option<Reloaded<Verifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

struct CaFile {
    certificates: Vec<CertificateDer<'static>>,
    verifier: Arc<WebPkiServerVerifier>,
}

impl Authorities {
    pub(super) fn new(
        ca_file: Option<&Path>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, TlsError> {
        let follow = |path: &Path| {
            let file = path.to_owned();
            let provider = Arc::clone(provider);
            Reloaded::new("ca-file", move || CaFile::read(&file, &provider)).map_err(|why| {
                let path = path.to_owned();
                TlsError::File { path, why }
            })
        };
        let file = ca_file.map(follow).transpose()?;
        let algorithms = provider.signature_verification_algorithms;
        let provider = Arc::clone(provider);
        let load = move || Verifier::new(Arc::clone(&provider)).map_err(|error| error.to_string());
        let system = match Reloaded::new("the system's trust store", load) {
            Err(why) if file.is_none() => return Err(TlsError::System { why }),
            system => system.ok(),
        };
        Ok(Self {
            file,
            system,
            algorithms,
        })
    }
}

impl CaFile {
    fn read(path: &Path, provider: &Arc<CryptoProvider>) -> Result<Self, String> {
        let certificates = certificates(path)?;
        let mut roots = RootCertStore::empty();
        for certificate in &certificates {
            roots
                .add(certificate.clone())
                .map_err(|error| error.to_string())?;
        }
        let builder =
            WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(provider));
        Ok(Self {
            certificates,
            verifier: builder.build().map_err(|error| error.to_string())?,
        })
    }
}

impl ServerCertVerifier for Authorities {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let by = |verifier: &dyn ServerCertVerifier| {
            verifier.verify_server_cert(certificate, chain, name, ocsp, now)
        };
        let mut result = Err(CertificateError::UnknownIssuer.into());
        if let Some(file) = self.file.as_ref().map(Reloaded::current) {
            result = by(&*file.verifier);
            let is_listed = || {
                file.certificates
                    .iter()
                    .any(|known| **known == **certificate)
            };
            // `openssl req -x509` marks a certificate as a CA. If the file has that very certificate,
            // only its name is left to check: webpki reports an expired one as expired.
            if result.as_ref().is_err_and(|error| is(error, CA_AS_SERVER)) && is_listed() {
                result = ParsedCertificate::try_from(certificate)
                    .and_then(|parsed| verify_server_name(&parsed, name))
                    .map(|()| ServerCertVerified::assertion());
            }
        }
        if let (Err(error), Some(system)) = (&result, &self.system) {
            let of_system = by(&*system.within(SYSTEM_MAX_AGE)).or_else(|_| by(&*system.current()));
            if of_system.is_ok() || *error == CertificateError::UnknownIssuer.into() {
                result = of_system;
            }
        }
        result.map_err(with_next_step)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

// Errors of webpki. rustls passes them on without their type.
const CA_AS_SERVER: &str = "CaUsedAsEndEntity";
const OLD_VERSION: &str = "UnsupportedCertVersion";

fn is(error: &Error, name: &str) -> bool {
    matches!(error, Error::InvalidCertificate(CertificateError::Other(other)) if other.to_string() == name)
}

/// Explains the refusal of a certificate that OpenSSL's clients accept.
fn with_next_step(error: Error) -> Error {
    const ADD_NAME: &str = "issue it again with `openssl req -x509 -addext subjectAltName=DNS:HOST`, \
                            or with that extension from its CA";
    let has_no_names = matches!(
        &error,
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. })
            if presented.is_empty()
    );
    let text = if has_no_names {
        format!("the server's certificate has no subjectAltName; {ADD_NAME}")
    } else if is(&error, OLD_VERSION) {
        format!("the server's certificate has X.509 version 1; {ADD_NAME}")
    } else if is(&error, CA_AS_SERVER) {
        "the server's certificate is that of a CA; add it to `ca-file`, or issue it again with \
         `-addext basicConstraints=critical,CA:FALSE`"
            .to_owned()
    } else {
        return error;
    };
    let text: Box<dyn StdError + Send + Sync> = text.into();
    Error::Other(OtherError(text.into()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use super::super::tests::{fixture, provider};
    use super::*;

    /// In 2027, and in 2200.
    const VALID: u64 = 1_800_000_000;
    const EXPIRED: u64 = 7_258_118_400;

    fn trusting(path: PathBuf) -> Authorities {
        Authorities::new(Some(&path), &Arc::new(provider())).unwrap()
    }

    /// The error, which is empty if the certificate is accepted.
    fn refusal(authorities: &Authorities, file: &str, host: &str, at: u64) -> String {
        let certificate = certificates(&fixture(file)).unwrap().remove(0);
        let name = ServerName::try_from(host).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(at));
        let result = authorities.verify_server_cert(&certificate, &[], &name, &[], now);
        result
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    }

    #[test]
    fn a_self_signed_certificate_in_the_file_is_accepted_for_its_name_until_it_expires() {
        let file = "self-signed.pem";
        let authorities = trusting(fixture(file));
        assert_eq!(refusal(&authorities, file, "localhost", VALID), "");
        assert!(refusal(&authorities, file, "other", VALID).contains("not valid for name"));
        assert!(refusal(&authorities, file, "localhost", EXPIRED).contains("expired"));
    }

    #[test]
    fn a_refusal_says_how_to_issue_the_certificate_again() {
        for (trusted, served, step) in [
            ("ca.pem", "self-signed.pem", "CA:FALSE"),
            ("self-signed.pem", "version-1.pem", "subjectAltName=DNS:"),
            (
                "self-signed-no-name.pem",
                "self-signed-no-name.pem",
                "subjectAltName=DNS:",
            ),
        ] {
            let text = refusal(&trusting(fixture(trusted)), served, "localhost", VALID);
            assert!(text.contains(step), "{served}: {text}");
        }
    }

    #[test]
    fn a_renewed_file_replaces_the_authorities() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::copy(fixture("self-signed.pem"), &file).unwrap();
        let authorities = trusting(file.path().to_owned());
        let accepts = |served| refusal(&authorities, served, "localhost", VALID).is_empty();
        assert!(accepts("self-signed.pem") && !accepts("server.pem"));

        fs::copy(fixture("ca.pem"), &file).unwrap();
        let is_renewed = (0..600).any(|_| {
            std::thread::sleep(Duration::from_millis(100));
            accepts("server.pem")
        });
        assert!(is_renewed && !accepts("self-signed.pem"));
    }
}
