//! The feature `zlib-rs` depends on the order in which the linker searches the crates.

use std::path::Path;
use std::process::Command;

/// Asserts that a program has librdkafka's gzip compression, and nothing of the C implementation.
fn assert_uses_zlib_rs(program: &Path) {
    let listed = Command::new("nm")
        .arg("--defined-only")
        .arg(program)
        .output();
    let symbols = String::from_utf8(listed.unwrap().stdout).unwrap();
    assert!(symbols.contains(" deflateInit2_\n"), "{program:?}");
    assert!(!symbols.contains(" _tr_flush_block\n"), "{program:?}");
}

#[test]
fn the_binary_compresses_with_zlib_rs() {
    assert_uses_zlib_rs(Path::new(env!("CARGO_BIN_EXE_redrive")));
}

/// This test program is one.
#[test]
fn a_program_that_uses_the_library_compresses_with_zlib_rs() {
    let run: fn(_, _, _, _) -> _ = redrive::run;
    std::hint::black_box(run);
    assert_uses_zlib_rs(&std::env::current_exe().unwrap());
}
