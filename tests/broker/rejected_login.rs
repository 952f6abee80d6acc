//! The exit code and error message of a process whose login the brokers reject.

use std::io::Write;

use crate::authorizer::locked_broker;
use crate::binary::Binary;
use crate::topology::TopologyBuilder;

#[test]
fn a_rejected_login_exits_as_bad_configuration_with_a_hint() {
    let kafka = locked_broker();
    let mut password = tempfile::NamedTempFile::new().unwrap();
    password.write_all(b"hunter2").unwrap();
    let draft = TopologyBuilder::new(kafka, 1)
        .property("security.protocol", "\"SASL_PLAINTEXT\"")
        .property("sasl.mechanism", "\"PLAIN\"")
        .property("sasl.username", "\"admin\"")
        .property(
            "sasl.password",
            &format!("{{ file = \"{}\" }}", password.path().display()),
        );
    let (code, stderr) = Binary::fails(&draft.text(kafka));
    assert_eq!(code, Some(2), "{stderr}");
    assert!(stderr.contains("authentication failed"), "{stderr}");
    assert!(
        stderr.contains("hint: check `sasl.username` and `sasl.password`"),
        "{stderr}"
    );
    assert!(!stderr.contains("hunter2"), "{stderr}");
}
