//! Gives an assumed IAM role one session name for the life of the process.
//!
//! The session name is part of the principal, and a broker refuses a re-authentication that changes
//! the principal (KIP-368). By default, the AWS SDK puts the time of each renewal into the name. Its
//! default credential chain has no option for the name, so this adds it to the selected profile, in
//! memory.
#![expect(deprecated, reason = "the types moved to an internal crate of the SDK")]

use aws_config::ConfigLoader;
use aws_config::profile::profile_file::{ProfileFileKind, ProfileFiles};
use aws_config::profile::{self, ProfileSet};

use crate::client::random;
use redrive_topology::environment::{Environment, Process};

/// With one of these, a profile takes precedence over the web identity of the environment.
const CREDENTIAL_KEYS: [&str; 5] = [
    "aws_access_key_id",
    "credential_process",
    "login_session",
    "sso_session",
    "sso_start_url",
];

pub(super) async fn with_session_name(loader: ConfigLoader) -> ConfigLoader {
    let (fs, environment, files) = Default::default();
    // The credential chain reports a profile that cannot be read.
    let profiles = profile::load(&fs, &environment, &files, None).await;
    let Some(addition) = profiles.ok().as_ref().and_then(profile_addition) else {
        return loader;
    };
    let files = ProfileFiles::builder()
        .include_default_config_file(true)
        .include_default_credentials_file(true)
        .with_contents(ProfileFileKind::Credentials, addition);
    loader.profile_files(files.build())
}

/// `None` if no role is assumed, or the user has named the session.
fn profile_addition(profiles: &ProfileSet) -> Option<String> {
    let has = |key| profiles.get(key).is_some();
    let variable = |name| Process.variable(name).ok();
    let named = format!(
        "[{}]\nrole_session_name = redrive-{:016x}\n",
        profiles.selected_profile(),
        random()
    );
    if has("role_arn") {
        return (!has("role_session_name")).then_some(named);
    }
    if CREDENTIAL_KEYS.into_iter().any(has) || variable("AWS_ROLE_SESSION_NAME").is_some() {
        return None;
    }
    Some(format!(
        "{named}role_arn = {}\nweb_identity_token_file = {}\n",
        variable("AWS_ROLE_ARN")?,
        variable("AWS_WEB_IDENTITY_TOKEN_FILE")?
    ))
}
