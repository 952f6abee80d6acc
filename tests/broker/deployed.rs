//! Runs the chart's containers as processes, with the arguments, environment and files from its
//! manifests.

mod acls;
mod faults;
mod install;
mod release;
mod restarts;
