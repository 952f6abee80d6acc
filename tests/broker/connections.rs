//! Connections to a broker that is distant, or that requires TLS, a login and ACLs.

mod distant;
mod doctor;
mod footprint;
mod group_config;
mod misconfigured;
mod open_files;
pub(crate) mod secured;
mod token_file;
