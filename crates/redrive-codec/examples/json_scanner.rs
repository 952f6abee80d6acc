//! Compares the JSON scanner with `serde_json` and a visitor that skips all other members.
//!
//! `cargo run --profile production -p redrive-codec --example json_scanner`

use std::error::Error;
use std::hint::black_box;
use std::time::{Duration, Instant};

use redrive_codec::json::Finder;
use redrive_core::record::pointer::Pointer;
use serde::Deserialize;
use serde_json::json;

/// The derived visitor borrows the string and allocates nothing, which is serde's best case.
#[derive(Deserialize)]
struct Fields<'a> {
    id: &'a str,
    version: u64,
}

/// The fastest of several rounds.
#[expect(clippy::disallowed_methods, reason = "a benchmark reads the clock")]
fn fastest(mut read: impl FnMut() -> bool) -> Duration {
    let round = |_| {
        let start = Instant::now();
        assert!((0..2_000).all(|_| read()), "both fields are found");
        start.elapsed()
    };
    (0..50).map(round).min().unwrap_or_default()
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut finder = Finder::new(vec![Pointer::dotted("id")?, Pointer::dotted("version")?]);
    for items in [1, 10, 100] {
        let item =
            json!({ "sku": "A-1001", "name": "Blue \"large\" mug", "price": 12.5, "count": 3 });
        let document =
            json!({ "id": "order-17", "items": vec![item; items], "version": 42 }).to_string();
        let bytes = document.as_bytes();
        let scanner = fastest(|| {
            finder
                .read(black_box(bytes))
                .is_ok_and(|found| found.flatten().count() == 2)
        });
        // The scanner validates UTF-8 in the whole document, which `from_slice` would skip.
        let serde = fastest(|| {
            let fields = str::from_utf8(black_box(bytes)).map(serde_json::from_str::<Fields<'_>>);
            matches!(
                fields,
                Ok(Ok(Fields {
                    id: "order-17",
                    version: 42
                }))
            )
        });
        println!(
            "{:>5} bytes: serde_json takes {:.2} times as long",
            bytes.len(),
            serde.div_duration_f64(scanner)
        );
    }
    Ok(())
}
