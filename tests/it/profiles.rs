//! The Cargo profiles that binaries are built with.

use toml::{Table, Value};

#[test]
fn the_production_profile_optimises_every_crate_that_cargo_install_does_not() {
    let manifest: Table = include_str!("../../Cargo.toml").parse().unwrap();
    let profiles = &manifest["profile"];
    let production = &profiles["production"];
    assert_eq!(production["opt-level"], Value::Integer(3));

    for (name, inherited) in profiles["release"]["package"].as_table().unwrap() {
        let own = production.get("package").and_then(|all| all.get(name));
        let settings = own.unwrap_or(inherited);
        assert_eq!(settings["opt-level"], Value::Integer(3), "{name}");
    }
}
