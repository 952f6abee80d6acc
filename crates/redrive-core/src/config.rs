//! The validated settings of a pipeline.

pub mod batch;
pub mod jobs;
pub mod limits;
pub mod options;
pub mod policy;
pub mod sources;
pub mod tenant;
