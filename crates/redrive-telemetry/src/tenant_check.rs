//! Warns if `tenants.key` finds no tenant in the first source records of a worker.

use redrive_core::config::tenant::{TENANT_HEADER, Tenant};
use redrive_core::record::Record;
use tracing::warn;

use crate::Telemetry;

/// A few records without a tenant are normal.
const RECORDS: usize = 100;

/// Counts source records until one has a tenant. The default is for a pipeline without tenants.
#[derive(Debug, Default)]
pub struct TenantCheck {
    remaining: usize,
}

impl TenantCheck {
    pub const fn start() -> Self {
        Self { remaining: RECORDS }
    }

    /// Takes decoded source records, and returns the warning at most once. Tombstones do not count,
    /// nor do the records that the filter excluded before they were decoded.
    pub fn record(&mut self, records: &[Record]) -> Option<NoTenantFound> {
        if self.remaining == 0 {
            return None;
        }
        let has_tenant = |record: &Record| Tenant::in_headers(&record.headers) != Tenant::default();
        if records.iter().any(has_tenant) {
            self.remaining = 0;
            return None;
        }
        let counted = records.iter().filter(|record| {
            record.value.is_some()
                && record
                    .headers
                    .iter()
                    .any(|header| header.name == TENANT_HEADER)
        });
        self.remaining = self.remaining.saturating_sub(counted.count());
        (self.remaining == 0).then_some(NoTenantFound)
    }
}

/// The warning of [`TenantCheck`].
#[derive(Clone, Copy, Debug)]
pub struct NoTenantFound;

/// Logs the warning of [`TenantCheck`].
pub fn no_tenant_found(t: &Telemetry) {
    warn!(
        pipeline = t.pipeline,
        worker = t.worker,
        hint = "check that `tenants.key` names a string or a whole number in these records",
        "none of the first {RECORDS} source records has a tenant; they share one rate and one \
         circuit breaker"
    );
}

#[cfg(test)]
mod tests {
    use redrive_core::record::Header;
    use redrive_core::record::position::Offset;
    use redrive_core::time::Timestamp;

    use super::*;

    #[test]
    fn the_hundredth_value_without_a_tenant_causes_the_only_warning() {
        let excluded = Record {
            offset: Offset(0),
            timestamp: Timestamp::from_millis(0),
            key: None,
            value: Some("{}".into()),
            headers: Vec::new(),
            unnamed_headers: 0,
            decoded: None,
        };
        let unnamed = Record {
            headers: vec![Header {
                name: TENANT_HEADER,
                value: Some("".into()),
            }],
            ..excluded.clone()
        };
        let tombstone = Record {
            value: None,
            ..unnamed.clone()
        };
        let mut check = TenantCheck::start();
        let fetch = [excluded, tombstone, unnamed];
        let warned = (1..300).filter(|_| check.record(&fetch).is_some());
        assert_eq!(warned.collect::<Vec<_>>(), [100]);
    }
}
