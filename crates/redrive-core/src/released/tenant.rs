//! The released limits of tenants.

use std::collections::BTreeMap;

use crate::config::limits::Rate;
use crate::config::tenant::{self as internal, Tenant};

/// The limits of a pipeline's tenants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    /// The limit of each tenant that has no override.
    pub default: TenantLimit,
    pub overrides: BTreeMap<Tenant, TenantLimit>,
    /// Whether all records of a tenant are in one partition, whose owner gets the whole rate.
    pub is_partitioned: bool,
    /// Whether a mask covers the part of a record that names its tenant.
    pub are_names_masked: bool,
}

twin! {
    struct TenantLimits = internal::TenantLimits {
        default: Into::into, overrides: values, is_partitioned, are_names_masked,
    }
}

impl TenantLimits {
    pub fn of(&self, tenant: &Tenant) -> TenantLimit {
        *self.overrides.get(tenant).unwrap_or(&self.default)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantLimit {
    /// Its calls over the whole deployment.
    pub rate: Option<Rate>,
    /// Its share of the handler's slots under contention. At least 1.
    pub weight: u32,
}

twin! { struct TenantLimit = internal::TenantLimit { rate, weight } without { concurrency } }

impl Default for TenantLimit {
    fn default() -> Self {
        internal::TenantLimit::default().into()
    }
}

fn values<A, B: From<A>>(limits: BTreeMap<Tenant, A>) -> BTreeMap<Tenant, B> {
    let convert = |(tenant, limit)| (tenant, B::from(limit));
    limits.into_iter().map(convert).collect()
}
