//! Writes the `decoded.txt` of a release. `scripts/compat describe` builds it as an example of that release.
#![allow(dead_code, reason = "it shares modules with the tests")]

mod decode;
mod records;

use std::path::PathBuf;

fn main() {
    let baselines: Vec<_> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let text = decode::decoded(&baselines, str::to_owned).join("\n") + "\n";
    std::fs::write(baselines.last().unwrap().join("decoded.txt"), text).unwrap();
}
