//! The Cargo profiles that binaries are built with.

use toml::{Table, Value};

#[test]
fn the_production_profile_fully_optimises_the_crates_that_work_on_every_record() {
    let manifest: Table = include_str!("../../Cargo.toml").parse().unwrap();
    let profiles = &manifest["profile"];
    let production = &profiles["production"];
    assert_eq!(production["inherits"].as_str(), Some("release"));

    for (name, inherited) in profiles["release"]["package"].as_table().unwrap() {
        let own = production.get("package").and_then(|all| all.get(name));
        let settings = own.unwrap_or(inherited);
        assert_eq!(settings["opt-level"], Value::Integer(3), "{name}");
    }
}
