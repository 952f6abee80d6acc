//! The optional headers with which any consumer can describe its failure.

use std::time::Duration;

use crate::failure::foreign::exception::ExceptionChain;
use crate::failure::foreign::field;
use crate::record::Header;
use crate::record::class::{Class, Reason};
use crate::record::headers::report::{DETAIL, REASON, RETRY_AFTER};

pub(crate) struct PlainMetadata {
    pub(crate) reason: Option<Reason>,
    /// May be empty.
    pub(crate) detail: String,
    pub(crate) is_poison: bool,
    pub(crate) retry_after: Option<Duration>,
}

/// The reason is read like the name of an exception, so `ValueError` becomes `value-error`.
pub(crate) fn read(headers: &[Header]) -> PlainMetadata {
    let [reason, detail] = [REASON, DETAIL].map(|name| field::text(headers, name.as_str()));
    let chain = ExceptionChain::new(reason.as_deref(), detail.as_deref());
    let seconds = field::last(headers, RETRY_AFTER.as_str()).and_then(field::decimal::<u32>);
    PlainMetadata {
        reason: chain.reason(),
        detail: chain.detail(),
        is_poison: chain.class() == Some(Class::Poison),
        retry_after: seconds.map(|it| Duration::from_secs(it.into())),
    }
}
