//! Requests that pause or resume one tenant.
//!
//! They have their own command names, so an older worker refuses them instead of pausing the task.

use bytes::Bytes;
use serde_json::{Value, json};

use super::{Command, Request};
use crate::mask::MASKED;
use crate::record::Record;
use crate::tenant::Tenant;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TenantCommand {
    Pause(Tenant),
    Resume(Tenant),
}

impl TenantCommand {
    /// How the response to a resume starts if the task had not paused that tenant. Commands of other
    /// versions match this text.
    pub const NOT_PAUSED: &str = "this tenant was not paused";

    /// Limits a pause or a resume to one tenant.
    pub fn of(command: &Command, tenant: Tenant) -> Option<Self> {
        if *command == Command::Pause {
            Some(Self::Pause(tenant))
        } else {
            (*command == Command::Resume).then_some(Self::Resume(tenant))
        }
    }

    /// Reads a valid request whose command [`Command`] does not know.
    pub fn read(record: &Record) -> Option<Self> {
        let request: Value = serde_json::from_slice(record.value.as_ref()?).ok()?;
        let tenant = Tenant::from(request.pointer("/arguments/tenant")?.as_str()?);
        let word = request.get("command")?.as_str()?;
        let commands = [Self::Pause(tenant.clone()), Self::Resume(tenant)];
        commands.into_iter().find(|command| command.word() == word)
    }

    /// Encodes a request with this command instead of its own.
    pub fn value(&self, request: &Request) -> Bytes {
        let (Self::Pause(tenant) | Self::Resume(tenant)) = self;
        request.value_with(self.word(), &json!({ "tenant": tenant.as_str() }))
    }

    /// The command as an audit record has it.
    pub fn for_audit(&self, is_masked: bool) -> String {
        let (Self::Pause(tenant) | Self::Resume(tenant)) = self;
        let name = if is_masked { MASKED } else { tenant.as_str() };
        format!("{} `{}`", self.word(), name.escape_debug())
    }

    const fn word(&self) -> &'static str {
        match self {
            Self::Pause(_) => "pause-tenant",
            Self::Resume(_) => "resume-tenant",
        }
    }
}
