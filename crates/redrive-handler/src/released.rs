//! The released function that takes a pipeline. Add nothing here.

use crate::{AnyHandler, BuildHandlerError, Handlers, build_with};
use redrive_topology::config::PipelineConfig;
use redrive_topology::released::Pipeline;

/// Builds the handler of a pipeline. Call it once per worker: each HTTP handler has its own
/// connections. A Rust handler is shared by all workers.
///
/// An HTTP handler gets only the settings in `pipeline`, which has no routes or OAuth 2.0 login.
///
/// # Errors
///
/// Returns [`BuildHandlerError`] if the handler's configuration is invalid.
pub fn build(
    app: &str,
    pipeline: &Pipeline,
    handlers: &Handlers,
) -> Result<AnyHandler, BuildHandlerError> {
    build_with(
        &PipelineConfig::with_defaults(app, &pipeline.into()),
        handlers,
        None,
    )
}
