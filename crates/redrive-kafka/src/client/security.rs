//! Reads the TLS and SASL properties, and checks that this build can log in with them.

use std::path::Path;

use redrive_topology::environment::Environment;
use redrive_topology::model::Kafka;

/// Where the vendored OpenSSL looks for certificate authorities by itself.
const OPENSSL_DIRECTORY: &str = "/usr/local/ssl";

const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
pub(crate) const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const MSK_IAM: &str = "AWS_MSK_IAM";

const MECHANISMS: &str = "set `sasl.mechanism` to `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `OAUTHBEARER` or `AWS_MSK_IAM`";
const NEEDS_AWS: &str =
    "use the release archive or the container image, or build with the Cargo feature `aws`";
const NEEDS_TLS: &str =
    "use the release archive or the container image, or build with the Cargo feature `tls`";
const NEEDS_OIDC: &str =
    "use the release archive or the container image, or build with the Cargo feature `oidc`";

/// The properties ask for a login that can never succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem}\nhint: {hint}")]
pub struct LoginError {
    pub problem: String,
    pub hint: &'static str,
}

/// Whether connections to the brokers use TLS.
pub fn uses_tls(kafka: &Kafka) -> bool {
    protocol(kafka).ends_with("SSL")
}

/// Whether the client verifies the brokers' certificates.
pub fn verifies_certificates(kafka: &Kafka) -> bool {
    flag(kafka, "enable.ssl.certificate.verification").unwrap_or(true)
}

/// The SASL mechanism, or `None` if connections do not use SASL.
pub fn mechanism(kafka: &Kafka) -> Option<&str> {
    // librdkafka's default.
    let mechanism = configured_mechanism(kafka).unwrap_or("GSSAPI");
    protocol(kafka).starts_with("SASL").then_some(mechanism)
}

/// Checks the properties against the [features](super::build::ClientBuild::features) of a build.
pub fn check(kafka: &Kafka, features: &[String]) -> Result<(), LoginError> {
    let has = |feature: &str| features.iter().any(|built| built == feature);
    let refuse = |problem: String, hint| Err(LoginError { problem, hint });
    let lacks = |what: &str, hint| refuse(format!("this build does not support {what}"), hint);
    if uses_tls(kafka) && !has("ssl") {
        return lacks("TLS", NEEDS_TLS);
    }
    match mechanism(kafka) {
        None | Some("PLAIN") => Ok(()),
        Some("SCRAM-SHA-256" | "SCRAM-SHA-512") if has("sasl_scram") => Ok(()),
        Some("SCRAM-SHA-256" | "SCRAM-SHA-512") => lacks("SASL/SCRAM", NEEDS_TLS),
        Some("OAUTHBEARER") if !has("sasl_oauthbearer") => lacks("SASL/OAUTHBEARER", NEEDS_TLS),
        Some("OAUTHBEARER") if token_file(kafka).is_some() => Ok(()),
        Some("OAUTHBEARER") if uses_oidc(kafka) && !has("oidc") => lacks("OIDC", NEEDS_OIDC),
        Some("OAUTHBEARER") if has_token_source(kafka) => Ok(()),
        Some("OAUTHBEARER") => refuse(
            "the SASL mechanism `OAUTHBEARER` has no token source".to_owned(),
            "set `sasl.oauthbearer.token.endpoint.url` to `file:///path/to/token`, or to a token endpoint \
             with `sasl.oauthbearer.method` `oidc`",
        ),
        Some("GSSAPI") if has("sasl_gssapi") => Ok(()),
        Some(_) if configured_mechanism(kafka).is_none() => refuse(
            "`security.protocol` uses SASL, but `sasl.mechanism` is not set".to_owned(),
            MECHANISMS,
        ),
        Some("GSSAPI") => lacks(
            "the SASL mechanism `GSSAPI` (Kerberos)",
            "use a listener with SASL/SCRAM, SASL/PLAIN, SASL/OAUTHBEARER or mutual TLS",
        ),
        Some(MSK_IAM) if !has("aws") => lacks("the SASL mechanism `AWS_MSK_IAM`", NEEDS_AWS),
        Some(MSK_IAM) if !uses_tls(kafka) => refuse(
            "the SASL mechanism `AWS_MSK_IAM` needs TLS".to_owned(),
            "set `security.protocol` to `SASL_SSL`",
        ),
        Some(MSK_IAM) => Ok(()),
        Some(other) => refuse(format!("unknown SASL mechanism `{other}`"), MECHANISMS),
    }
}

/// The default of `ssl.ca.location`: the location that OpenSSL is configured with, or else a search
/// for the system's certificate authorities.
pub(crate) fn default_ca_location(kafka: &Kafka, environment: &dyn Environment) -> Option<String> {
    let is_set = |name| property(kafka, name).is_some();
    if !uses_tls(kafka) || is_set("ssl.ca.location") || is_set("ssl.ca.pem") {
        return None;
    }
    let variables = ["SSL_CERT_FILE", "SSL_CERT_DIR"].map(|name| environment.variable(name).ok());
    let installed = ["cert.pem", "certs"].map(|name| format!("{OPENSSL_DIRECTORY}/{name}"));
    let has_content = |location: &String| {
        let path = Path::new(location);
        path.is_file() || path.read_dir().is_ok_and(|mut all| all.next().is_some())
    };
    if variables.iter().all(Option::is_none) && !installed.iter().any(has_content) {
        return Some("probe".to_owned());
    }
    // Without a location, the CMake build of librdkafka always searches. The other build leaves it
    // to OpenSSL, which can use several locations.
    if !cfg!(feature = "oidc") {
        return None;
    }
    let mut locations = variables.into_iter().flatten().chain(installed);
    locations.find(has_content)
}

/// The file with the OAUTHBEARER token. As in the Java client, a `file:` URL names it.
pub(crate) fn token_file(kafka: &Kafka) -> Option<&Path> {
    let path = property(kafka, TOKEN_URL)?.strip_prefix("file:")?;
    (mechanism(kafka) == Some("OAUTHBEARER"))
        .then(|| Path::new(path.strip_prefix("//").unwrap_or(path)))
}

/// Whether the login uses Amazon MSK's IAM access control.
pub(crate) fn uses_msk_iam(kafka: &Kafka) -> bool {
    mechanism(kafka) == Some(MSK_IAM)
}

/// The value that librdkafka gets for a user's property, or `None` if redrive handles the property.
pub(crate) fn client_value<'a>(kafka: &Kafka, property: &str, value: &'a str) -> Option<&'a str> {
    match property {
        // MSK accepts IAM tokens through this mechanism too.
        "sasl.mechanism" | "sasl.mechanisms" if uses_msk_iam(kafka) => Some("OAUTHBEARER"),
        // librdkafka would use these only for OIDC, and rejects them in a build without OIDC.
        TOKEN_URL | EXTENSIONS | "sasl.oauthbearer.method" if token_file(kafka).is_some() => None,
        _ => Some(value),
    }
}

fn has_token_source(kafka: &Kafka) -> bool {
    uses_oidc(kafka) || flag(kafka, "enable.sasl.oauthbearer.unsecure.jwt") == Some(true)
}

fn uses_oidc(kafka: &Kafka) -> bool {
    property(kafka, "sasl.oauthbearer.method")
        .is_some_and(|method| method.eq_ignore_ascii_case("oidc"))
}

fn configured_mechanism(kafka: &Kafka) -> Option<&str> {
    property(kafka, "sasl.mechanism").or_else(|| property(kafka, "sasl.mechanisms"))
}

fn protocol(kafka: &Kafka) -> String {
    property(kafka, "security.protocol")
        .unwrap_or_default()
        .to_ascii_uppercase()
}

/// Reads a boolean as librdkafka does.
fn flag(kafka: &Kafka, name: &str) -> Option<bool> {
    let value = property(kafka, name)?.to_ascii_lowercase();
    Some(matches!(value.as_str(), "true" | "t" | "1"))
}

fn property<'a>(kafka: &'a Kafka, name: &str) -> Option<&'a str> {
    kafka.properties.get(name).map(|text| text.plain.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use redrive_topology::environment::Unreadable;
    use redrive_topology::model::{Shown, Text};

    /// An environment with one variable.
    struct Only(&'static str);

    impl Environment for Only {
        fn variable(&self, name: &str) -> Result<String, Unreadable> {
            let why = "it is not set".to_owned();
            (name == self.0).then(String::new).ok_or(Unreadable { why })
        }

        fn file(&self, _: &Path) -> Result<String, Unreadable> {
            self.variable("")
        }
    }

    fn with(properties: &str) -> Kafka {
        let mut kafka = fixture::kafka("127.0.0.1:1");
        for (name, value) in properties
            .split(' ')
            .filter_map(|pair| pair.split_once('='))
        {
            let plain = value.to_owned();
            let shown = Shown::Plain;
            kafka
                .properties
                .insert(name.to_owned(), Text { plain, shown });
        }
        kafka
    }

    #[test]
    fn the_system_store_is_used_unless_certificate_authorities_are_configured() {
        for (properties, variable, probes) in [
            ("security.protocol=sasl_ssl", "HOME", true),
            ("security.protocol=SSL", "SSL_CERT_FILE", false),
            ("security.protocol=SSL ssl.ca.pem=x", "HOME", false),
            ("security.protocol=SASL_PLAINTEXT", "HOME", false),
        ] {
            assert_eq!(
                default_ca_location(&with(properties), &Only(variable))
                    .is_some_and(|location| location == "probe"),
                probes,
                "{properties}"
            );
        }
    }

    #[test]
    fn a_login_is_refused_only_by_a_build_without_its_feature() {
        let all = [
            "ssl",
            "sasl_scram",
            "sasl_oauthbearer",
            "sasl_gssapi",
            "oidc",
            "aws",
        ]
        .map(str::to_owned);
        for (properties, feature) in [
            ("sasl.mechanism=PLAIN", "ssl"),
            ("sasl.mechanisms=SCRAM-SHA-512", "sasl_scram"),
            ("sasl.mechanism=GSSAPI", "sasl_gssapi"),
            ("sasl.mechanism=AWS_MSK_IAM", "aws"),
            (
                "sasl.mechanism=OAUTHBEARER sasl.oauthbearer.method=OIDC",
                "oidc",
            ),
            (
                "sasl.mechanism=OAUTHBEARER enable.sasl.oauthbearer.unsecure.jwt=true",
                "sasl_oauthbearer",
            ),
        ] {
            let kafka = with(&format!("security.protocol=SASL_SSL {properties}"));
            assert_eq!(check(&kafka, &all), Ok(()), "{properties}");
            let others: Vec<_> = all
                .iter()
                .filter(|name| *name != feature)
                .cloned()
                .collect();
            assert!(check(&kafka, &others).is_err(), "{properties}");
        }
    }

    #[test]
    fn an_iam_token_is_never_sent_without_tls() {
        let kafka = with("security.protocol=SASL_PLAINTEXT sasl.mechanism=AWS_MSK_IAM");
        let error = check(&kafka, &["aws".to_owned()]).unwrap_err();
        assert!(error.problem.ends_with("needs TLS"), "{error}");
    }

    #[test]
    fn the_mechanism_is_ignored_without_sasl() {
        assert_eq!(check(&with("sasl.mechanism=GSSAPI"), &[]), Ok(()));
    }
}
