//! The tenants with the most backlog and failures: in a worker's heartbeat, and summed in the report.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::lag::heartbeat::PauseSummary;
use redrive_core::config::tenant::{Tenant, TenantState, TenantStatus, top_tenants};
use redrive_core::redact::{Redacted, Redaction, Redactor};
use redrive_core::worker::status::Stats;
use redrive_topology::model::Pipeline;

/// Who may see the names of tenants. An earlier variant takes precedence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NameVisibility {
    /// Only who unmasks them: a mask covers them, one has repeated a masked field, or the topology no
    /// longer says where they come from.
    #[default]
    Masked,
    /// The command line, and users who are signed in.
    Private,
    Public,
}

impl NameVisibility {
    /// `None` if the pipeline has no tenants.
    pub fn of(pipeline: &Pipeline) -> Option<Self> {
        let (tenants, limits) = pipeline
            .tenants
            .as_ref()
            .zip(pipeline.policy.tenants.as_ref())?;
        Some(match (limits.are_names_masked, tenants.exposes_names) {
            (true, _) => Self::Masked,
            (false, false) => Self::Private,
            (false, true) => Self::Public,
        })
    }
}

/// The tenants of one worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TenantSummary {
    names: NameVisibility,
    /// Each name, with its state, its deferred records and its failures.
    top: Vec<(String, TenantState, u64, u64)>,
    is_full: bool,
    /// Who paused the tenants in `top`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pauses: BTreeMap<String, PauseSummary>,
}

impl TenantSummary {
    /// `None` if the pipeline has no tenants, and nothing to report about deferred records.
    pub fn of(stats: &Stats, names: Option<NameVisibility>) -> Option<Self> {
        let row = |(name, status): &(Tenant, TenantStatus)| {
            (
                name.to_string(),
                status.state,
                status.deferred,
                status.failures,
            )
        };
        (names.is_some() || !stats.tenants.is_empty() || stats.is_deferral_full).then(|| Self {
            names: names.unwrap_or_default(),
            top: stats.tenants.iter().map(row).collect(),
            is_full: stats.is_deferral_full,
            pauses: stats
                .tenants
                .iter()
                .filter_map(|(name, _)| {
                    Some((
                        name.to_string(),
                        stats.tenant_pauses.get(name)?.clone().into(),
                    ))
                })
                .collect(),
        })
    }

    pub(super) fn masks_names(&self) -> bool {
        self.names == NameVisibility::Masked
    }
}

/// The tenants of a pipeline that have deferred records or failures, or are stopped.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct Tenants {
    /// At most 10, the largest backlog first. Each worker reports its own top 10, so a count can be
    /// too low.
    pub top: Vec<TenantReport>,
    /// Whether a worker has no memory for more deferred records. All tenants then wait.
    pub is_full: bool,
    #[serde(skip)]
    names: NameVisibility,
    /// The level at which names are shown, or `None` if they are redacted.
    #[serde(skip)]
    shown: Option<Redaction>,
}

#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct TenantReport {
    /// Empty for records without a tenant. `None` if it is masked, and in the lag report of a listener
    /// unless `tenants.expose-names` is set.
    #[schema(value_type = Option<String>)]
    pub name: Option<Redacted>,
    /// `running`, `retry-after`, `breaker-open` or `paused`.
    pub state: &'static str,
    pub deferred: u64,
    /// Its failed calls since it last had a minute without any.
    pub failures: u64,
    #[serde(skip)]
    pub(super) tenant: Tenant,
    #[serde(skip)]
    pub(super) pause: Option<PauseSummary>,
}

impl Tenants {
    pub(crate) fn of<'a>(workers: impl Iterator<Item = &'a TenantSummary> + Clone) -> Option<Self> {
        let names = workers.clone().map(|worker| worker.names).min()?;
        let mut all: BTreeMap<Tenant, TenantStatus> = BTreeMap::new();
        for (name, state, deferred, failures) in workers.clone().flat_map(|worker| &worker.top) {
            all.entry(name.as_str().into())
                .or_default()
                .add(TenantStatus {
                    state: *state,
                    deferred: *deferred,
                    failures: *failures,
                });
        }
        let report = |(name, status): (Tenant, TenantStatus)| TenantReport {
            name: None,
            state: status.state.as_str(),
            deferred: status.deferred,
            failures: status.failures,
            pause: workers
                .clone()
                .find_map(|summary| summary.pauses.get(name.as_str()).cloned()),
            tenant: name,
        };
        let mut tenants = Self {
            top: top_tenants(all).into_iter().map(report).collect(),
            is_full: workers.clone().any(|worker| worker.is_full),
            names,
            shown: None,
        };
        tenants.show_names(Redaction::Masked);
        Some(tenants)
    }

    /// Sets the names that an operator sees at this level.
    pub fn show_names(&mut self, redaction: Redaction) {
        self.shown = Some(redaction);
        let names = Vec::from_iter(
            self.top
                .iter()
                .map(|tenant| self.name_of(tenant.tenant.as_str())),
        );
        for (tenant, name) in self.top.iter_mut().zip(names) {
            tenant.name = name;
        }
    }

    /// The name of any tenant as this report may show it.
    pub(super) fn name_of(&self, tenant: &str) -> Option<Redacted> {
        let redactor = Redactor::for_names(self.names == NameVisibility::Masked, self.shown?);
        (!redactor.hides_names()).then(|| redactor.name(tenant))
    }

    /// The deferred records of the listed tenants that can take no calls.
    pub(crate) fn deferred_while_stopped(&self) -> u64 {
        let stopped = self
            .top
            .iter()
            .filter(|tenant| tenant.state != TenantState::Running.as_str());
        stopped.map(|tenant| tenant.deferred).sum()
    }

    /// The listed tenants that are paused and have deferred records, the largest backlog first.
    pub fn paused(&self) -> impl Iterator<Item = &TenantReport> {
        self.top
            .iter()
            .filter(|tenant| tenant.state == TenantState::Paused.as_str() && tenant.deferred > 0)
    }

    /// Removes the names that must not be served without a login.
    pub(super) fn redact(&mut self) {
        if self.names != NameVisibility::Public {
            self.shown = None;
            self.top.iter_mut().for_each(|tenant| tenant.name = None);
        }
    }

    /// Undoes [`Self::redact`].
    pub(crate) fn for_viewer(&self) -> Self {
        let mut tenants = self.clone();
        tenants.show_names(Redaction::Masked);
        tenants
    }
}

/// The arguments of the command that resumes a tenant. They have a placeholder for its name, because
/// a report's next step is also served without a login.
pub fn resume_arguments(pipeline: &str) -> String {
    format!("resume {pipeline} --tenant NAME")
}
