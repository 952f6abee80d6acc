//! Runtime errors and their exit codes.

use std::{fmt, io};

use crate::runtime::worker::WorkerError;
use redrive_codec::CodecError;
use redrive_handler::BuildHandlerError;
use redrive_kafka::admin::VerifyError;
use redrive_kafka::client::error::{AdminError, ClientError, OpsError};
use redrive_kafka::transaction::TransactorError;
use redrive_ops::failure::FailureKind;
use redrive_ops::http::ListenError;
use redrive_ops::http::operations::OpenError;

/// Why the process stopped. Determines its exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Ended {
    /// Graceful shutdown with all finished records committed. Exit code 0.
    Drained,
    /// A failure that needs an operator's attention. Exit code 1.
    NeedsPerson,
    /// The topology or its client properties are invalid. Exit code 2.
    BadConfiguration,
    /// A fatal error from the Kafka client or the brokers. Exit code 3.
    Fatal,
}

impl Ended {
    pub(crate) const fn of(kind: FailureKind) -> Self {
        match kind {
            FailureKind::NeedsOperator => Self::NeedsPerson,
            FailureKind::InvalidInput => Self::BadConfiguration,
            FailureKind::Fatal => Self::Fatal,
        }
    }

    /// The exit code.
    pub const fn code(self) -> u8 {
        match self {
            Self::Drained => 0,
            Self::NeedsPerson => 1,
            Self::BadConfiguration => 2,
            Self::Fatal => 3,
        }
    }
}

/// The workers failed to start or did not shut down gracefully.
#[derive(Debug, thiserror::Error)]
#[error("{detail}")]
#[non_exhaustive]
pub struct RunError {
    /// Determines the exit code.
    pub ended: Ended,
    pub(super) detail: String,
}

impl RunError {
    pub(super) fn new(ended: Ended, detail: impl fmt::Display) -> Self {
        let detail = detail.to_string();
        Self { ended, detail }
    }
}

/// Keeps the first error's message and the highest exit code.
pub(super) fn worst(so_far: Result<(), RunError>, next: RunError) -> Result<(), RunError> {
    match so_far {
        Err(first) => Err(RunError {
            ended: first.ended.max(next.ended),
            detail: first.detail,
        }),
        Ok(()) => Err(next),
    }
}

pub(super) fn thread_error(error: io::Error) -> RunError {
    RunError {
        ended: Ended::NeedsPerson,
        detail: format!("cannot start a thread: {error}"),
    }
}

impl From<WorkerError> for RunError {
    fn from(error: WorkerError) -> Self {
        let detail = error.to_string();
        let ended = match error {
            WorkerError::Client(error) => return error.into(),
            WorkerError::Thread(error) => return thread_error(error),
            WorkerError::Transactor(
                TransactorError::Settings(_) | TransactorError::Authentication { .. },
            ) => Ended::BadConfiguration,
            WorkerError::Transactor(TransactorError::Thread { .. }) => Ended::NeedsPerson,
            WorkerError::Transactor(
                TransactorError::Refused { .. } | TransactorError::Unreachable { .. },
            )
            | WorkerError::TransactorEnded { .. } => Ended::Fatal,
        };
        Self { ended, detail }
    }
}

impl From<ClientError> for RunError {
    fn from(error: ClientError) -> Self {
        let ended = match &error {
            ClientError::Settings(_) => Ended::BadConfiguration,
            ClientError::Thread { .. } => Ended::NeedsPerson,
            ClientError::Call { .. } | ClientError::Fatal { .. } | ClientError::Twin { .. } => {
                Ended::Fatal
            }
        };
        Self::new(ended, error)
    }
}

impl From<BuildHandlerError> for RunError {
    fn from(error: BuildHandlerError) -> Self {
        Self::new(Ended::BadConfiguration, error)
    }
}

impl From<CodecError> for RunError {
    fn from(error: CodecError) -> Self {
        Self::new(Ended::BadConfiguration, error)
    }
}

impl From<ListenError> for RunError {
    fn from(error: ListenError) -> Self {
        Self::new(Ended::NeedsPerson, error)
    }
}

impl From<OpenError> for RunError {
    fn from(error: OpenError) -> Self {
        let ended = match &error {
            OpenError::Tokens(_) | OpenError::Oidc(_) | OpenError::NeedsTokens(_) => {
                Ended::BadConfiguration
            }
            OpenError::Listen { .. } => Ended::NeedsPerson,
        };
        Self::new(ended, error)
    }
}

impl From<AdminError> for RunError {
    fn from(error: AdminError) -> Self {
        VerifyError::Admin(error).into()
    }
}

impl From<OpsError> for RunError {
    fn from(error: OpsError) -> Self {
        Self::new(Ended::of((&error).into()), error)
    }
}

impl From<VerifyError> for RunError {
    fn from(error: VerifyError) -> Self {
        let ended = match &error {
            VerifyError::Admin(error) => Ended::of(error.into()),
            VerifyError::Topics { .. } | VerifyError::Session { .. } => Ended::NeedsPerson,
            VerifyError::Changed { .. } => Ended::BadConfiguration,
        };
        Self::new(ended, error)
    }
}
