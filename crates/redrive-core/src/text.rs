//! Record data in URLs, terminals and pages.

pub mod invisible;
pub mod topic_name;
pub mod url;
