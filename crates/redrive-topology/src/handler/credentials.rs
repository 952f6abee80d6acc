//! Parses `share-credentials`, which says whether another server gets the handler's credentials.

use std::collections::BTreeMap;

use crate::code::Code;
use crate::key::{Key, key};
use crate::kind::SWITCH;
use crate::model::HttpHandler;
use crate::section::{Field, Section};
use redrive_core::text::url::origin;

pub(super) const SHARE_CREDENTIALS: Key<bool> = key(
    "share-credentials",
    &SWITCH,
    "Whether this server gets the [handler's credentials](handler-logins.md#other-servers). Required if the handler has credentials, and `url` has another scheme, host or port than the handler's.",
);

/// Collects the decision for each server. It holds for a whole origin, because the poll of a job
/// knows only its URL.
pub(super) struct Sharing {
    own: String,
    /// The keys that set the handler's credentials.
    credentials: Vec<&'static str>,
    is_shared: BTreeMap<String, bool>,
}

impl Sharing {
    pub(super) fn new(handler: &HttpHandler) -> Self {
        let keys = [
            ("`token`", handler.token.is_some()),
            ("`oauth2`", handler.login.oauth2.is_some()),
            ("headers", handler.may_send_credential_header()),
            ("client certificate", handler.login.certificate.is_some()),
            ("signatures", !handler.signing_secrets.is_empty()),
        ];
        let set = keys.into_iter().filter(|(_, is_set)| *is_set);
        let own = normalized_origin(&handler.url.plain);
        Self {
            credentials: set.map(|(name, _)| name).collect(),
            is_shared: BTreeMap::from([(own.clone(), true)]),
            own,
        }
    }

    /// Reads the key from the `table` of a route or of `verify`, whose `field` resolves to `url`.
    pub(super) fn add(&mut self, table: &Section<'_>, field: &Field<'_>, url: &str) {
        let Ok(written) = SHARE_CREDENTIALS.try_read(table) else {
            return;
        };
        let server = normalized_origin(url);
        let is_shared = match written {
            _ if self.credentials.is_empty() => true,
            Some(is_shared) => is_shared,
            None if server == self.own => true,
            None => {
                let message = format!(
                    "`{}` leads to another server, {server}, and the file does not say whether it gets the handler's {}",
                    field.path,
                    self.credentials.join(", ")
                );
                let hint = "beside this `url`, write `share-credentials = true` to send them, or `share-credentials = false` to call it without them";
                field.report(Code::MissingKey, message, hint);
                return;
            }
        };
        if *self.is_shared.entry(server.clone()).or_insert(is_shared) != is_shared {
            let message = format!(
                "`{}`: {server} would get the handler's credentials for one URL, and not for another",
                field.path
            );
            let hint = "write the same `share-credentials` for all URLs of a server; that of the handler's `url` always gets them";
            field.report(Code::NoEffect, message, hint);
        }
    }

    /// The origins that get the credentials.
    pub(super) fn origins(mut self) -> Vec<String> {
        self.is_shared.retain(|_, is_shared| *is_shared);
        self.is_shared.into_keys().collect()
    }
}

/// In lower case, and without a default port.
fn normalized_origin(url: &str) -> String {
    let origin = origin(url).to_ascii_lowercase();
    let default_port = if origin.starts_with("https:") {
        ":443"
    } else {
        ":80"
    };
    let without_port = origin.strip_suffix(default_port);
    without_port.unwrap_or(&origin).to_owned()
}
