//! The optional headers with which any consumer can describe its failure.

use std::time::Duration;

use crate::failure::foreign::exception::ExceptionChain;
use crate::failure::foreign::field;
use crate::record::Header;
use crate::record::class::Reason;
use crate::record::headers::report::{DETAIL, REASON, RETRY_AFTER};
use crate::time::{Timestamp, delay};

pub(crate) struct PlainMetadata {
    /// Whether the record has any of the headers.
    pub(crate) is_given: bool,
    pub(crate) reason: Option<Reason>,
    /// May be empty.
    pub(crate) detail: String,
    /// Whether the reason names a failed deserialisation.
    pub(crate) is_poison: bool,
    pub(crate) retry_after: Option<Duration>,
}

/// The reason is read like the name of an exception, so `ValueError` becomes `value-error`. A time to retry
/// at is relative to `failed_at`.
pub(crate) fn read(headers: &[Header], failed_at: Timestamp) -> PlainMetadata {
    let [reason, detail] = [REASON, DETAIL].map(|name| field::text(headers, name.as_str()));
    let chain = ExceptionChain::new(reason.as_deref(), detail.as_deref());
    let retry_after = field::text(headers, RETRY_AFTER.as_str());
    let reason = chain.reason();
    let name = reason.as_ref().map(Reason::to_string).unwrap_or_default();
    let own = [REASON, DETAIL, RETRY_AFTER];
    PlainMetadata {
        is_given: headers.iter().any(|header| own.contains(&header.name)),
        reason,
        detail: chain.detail(),
        is_poison: ["deserializ", "deserialis"]
            .iter()
            .any(|stem| name.contains(stem)),
        retry_after: retry_after.and_then(|text| delay::parse(&text, failed_at)),
    }
}
