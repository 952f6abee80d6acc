//! Build information of librdkafka.

use std::sync::LazyLock;

use rdkafka::ClientConfig;
use rdkafka::producer::BaseProducer;
use rdkafka::util::get_rdkafka_version;

use crate::client::config::SettingsError;

/// The linked client library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientBuild {
    /// For example `librdkafka 2.16.0`.
    pub version: String,
    /// Its `builtin.features`, such as `ssl`, `sasl_scram` and `zstd`, and `aws` if redrive adds
    /// MSK's IAM login to it.
    pub features: Vec<String>,
}

/// Returns the version and features of librdkafka. It is called before any client is created.
pub fn client() -> Result<ClientBuild, SettingsError> {
    // Otherwise OpenSSL frees its state at exit, and a client that is still connecting crashes.
    #[cfg(feature = "tls")]
    openssl_sys::init();
    let (_, version) = get_rdkafka_version();
    let features = ClientConfig::new()
        .create_native_config()
        .and_then(|config| config.get("builtin.features"))
        .map_err(|error| SettingsError::Together {
            detail: error.to_string(),
        })?;
    let added = cfg!(feature = "aws").then_some("aws");
    let features = features
        .split(',')
        .filter(|feature| *feature != "sasl_gssapi" || *HAS_GSSAPI)
        .chain(added)
        .map(str::to_owned)
        .collect();
    Ok(ClientBuild {
        version: format!("librdkafka {version}"),
        features,
    })
}

/// A CMake build lists `sasl_gssapi` even without Kerberos. Only creating a client shows that.
static HAS_GSSAPI: LazyLock<bool> = LazyLock::new(|| {
    ClientConfig::new()
        .set("security.protocol", "SASL_PLAINTEXT")
        .set("sasl.mechanism", "GSSAPI")
        // Does not run `kinit`.
        .set("sasl.kerberos.min.time.before.relogin", "0")
        .create::<BaseProducer>()
        .is_ok()
});

#[cfg(all(test, feature = "tls"))]
#[expect(unsafe_code, reason = "only C can register an exit handler")]
mod tests {
    use std::ffi::c_int;
    use std::process::{self, Command};
    use std::{env, ptr};

    use super::*;

    const IS_CHILD: &str = "REDRIVE_TEST_EXIT_HANDLER";

    unsafe extern "C" {
        safe fn atexit(handler: extern "C" fn()) -> c_int;
    }

    extern "C" fn require_openssl() {
        // SAFETY: the settings may be null. The call fails once OpenSSL has freed its state.
        if unsafe { openssl_sys::OPENSSL_init_ssl(0, ptr::null()) } != 1 {
            process::abort();
        }
    }

    #[test]
    fn openssl_stays_usable_while_the_process_exits() {
        if env::var_os(IS_CHILD).is_some() {
            // Exit handlers run in reverse order, so this one follows that of OpenSSL.
            assert_eq!(atexit(require_openssl), 0);
            client().unwrap();
            let mut config = ClientConfig::new();
            config.set("security.protocol", "SSL");
            config.create::<BaseProducer>().unwrap();
            return;
        }
        let child = Command::new(env::current_exe().unwrap())
            .arg("openssl_stays_usable_while_the_process_exits")
            .env(IS_CHILD, "1")
            .output()
            .unwrap();
        assert!(child.status.success(), "{child:?}");
        assert!(String::from_utf8_lossy(&child.stdout).contains("1 passed"));
    }
}
