//! The fuzz targets for the topology, tokens, import, batch response and envelope parsers: mutates
//! samples and checks each parser's invariants.

use std::panic::catch_unwind;
use std::path::Path;
use std::time::{Duration, Instant};

use redrive_ops::dlq::import::file;
use redrive_ops::http::operations::tokens::Tokens;
use redrive_topology::environment::{Environment, Unreadable};
use redrive_topology::model::Topology;

use crate::{batch_response, unwrap};
use redrive_testkit::allocator::count;
use redrive_testkit::random::Random;

/// The memory limit in docs/reference/limits.md.
const MAX_BYTES: usize = 100_000_000;
/// Generous, because the soak is not fully optimised. The gate runs on a busy machine, and does not check it.
const MAX_DURATION: Duration = Duration::from_secs(10);
/// The maximum width and line count of an error message.
const MAX_WIDTH: usize = 500;
const MAX_LINES: usize = 200;
/// A token and record value in the samples. No error message may contain it.
const SECRET: &str = "s3cret-s3cret-s3cret";

const TOKENS: &str = r#"["ada@shop.example"]
role = "admin"
token = "s3cret-s3cret-s3cret"
[bob]
role = 'Viewer' # a comment
sha256 = "5a3057fd3371720d01f5d351fecab0d7948fd22e15a5c2c2b92b0b2696d3eeca"
"#;

const IMPORT: &str = r#"{"case":"in/3/17#1","state":"open","at":1798293806000,"place":"a.p.dlq/3/0","key":"k","value":"s3cret-s3cret-s3cret","headers":[["redrive-case","in/3/17#1"],["redrive-origin-topic","in"],["redrive-origin-partition","3"],["redrive-origin-offset","17"],["redrive-origin-timestamp","1798293805000"],["redrive-class","permanent"],["redrive-reason","http-422"],["redrive-replays","1"],["x",null]]}
{"state":"wont-fix","at":-1,"place":"t/0/9223372036854775807","key":null,"value":{"b64":"AP8B"},"headers":[["a",{"b64":""}]]}
"#;

/// Boundary values for the parsers, separated by `|`.
const VALUES: &str = r#"0|-1|1e400|nan|true|""|[]|{}|[[]]|[{}]|null|0xffffffffffffffffff|9223372036854775807|9999-12-31T23:59:60Z|
2026-12-26|"2026-12-26 14:03:26 UTC"|"0000-01-01 00:00 +2359"|"9999/12/31 23:59:60.9-25:59"|"1798293806000"|"1h30m"|"1.5 days"|
"PT0.001S"|"18446744073709551615ms"|"175307616.9w"|"1,5s"|"10 MiB"|"99999999999EiB"|"2.5/min"|"0.000000001/7304484d"|"4294967295/1ms"|
":9400"|"[::1]:0"|"SSL://a:1,,b:2"|"OFF"|"50 %"|"5XX"|"\u0000\u001b"|"\ud800"|{ env = "1" }|{ env = "", default = 0x10 }|
{ file = "off" }|{"b64":"="}|{"masked":"x"}|"a/2147483648/-1#4294967295""#;
const MARKS: [&str; 16] = [
    "[", "]", "{", "}", "=", "\"", "'''", "\\", ".", ",", "\n", "\r", "\0", "\u{feff}", "😀", "_",
];

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Parser {
    Topology,
    Tokens,
    Import,
    BatchResponse,
    Unwrap,
}

#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) accepted: u64,
    pub(crate) refused: u64,
}

/// An environment in which each variable and file contains its own name. Empty names do not exist.
struct Echo;

impl Environment for Echo {
    fn variable(&self, name: &str) -> Result<String, Unreadable> {
        let unset = name
            .bytes()
            .all(|byte| byte.is_ascii_uppercase() || byte == b'_');
        if unset {
            Err(Unreadable {
                why: "it is not set".to_owned(),
            })
        } else {
            Ok(name.to_owned())
        }
    }

    fn file(&self, path: &Path) -> Result<String, Unreadable> {
        self.variable(&path.to_string_lossy())
    }
}

impl Parser {
    pub(crate) fn samples(self) -> Vec<Vec<u8>> {
        match self {
            Self::Topology => {
                // The invalid files together cover every key. The valid ones let a mutation reach
                // later checks.
                let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
                let folders = ["topology"; 30]
                    .into_iter()
                    .chain(["crates/redrive-topology/src/tests/bad"]);
                let entries = folders.flat_map(|folder| root.join(folder).read_dir().unwrap());
                let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
                paths.retain(|path| {
                    path.extension()
                        .is_some_and(|extension| extension == "toml")
                });
                paths.sort();
                paths
                    .iter()
                    .map(|path| std::fs::read(path).unwrap())
                    .collect()
            }
            Self::Tokens => vec![TOKENS.into()],
            Self::Import => vec![IMPORT.into()],
            Self::BatchResponse => vec![batch_response::SAMPLE.into()],
            Self::Unwrap => unwrap::SAMPLES.map(Vec::from).into(),
        }
    }

    /// Tries one input. Panics with the seed if the parser panics, exceeds a limit or returns an
    /// unreadable error.
    #[expect(
        clippy::disallowed_methods,
        reason = "the bound of what an input may take"
    )]
    pub(crate) fn run(self, samples: &[Vec<u8>], seed: u64, totals: &mut Totals) {
        let mut random = Random::new(seed);
        let mut input = random.pick(samples).clone();
        for _ in 0..random.between(1, 4) {
            change(&mut input, samples, &mut random);
        }
        if matches!(self, Self::Import) && random.chance(20) {
            let bytes = *random.pick(&[u16::to_le_bytes, u16::to_be_bytes]);
            input = String::from_utf8_lossy(&input)
                .encode_utf16()
                .flat_map(bytes)
                .collect();
            input.truncate(input.len().saturating_sub(usize::from(random.chance(10))));
        }
        let before = count();
        let begun = Instant::now();
        let ended = catch_unwind(|| self.parse(&input));
        let memory = count().peak - before.bytes;
        let took = begun.elapsed();
        let fail =
            |why: &str| -> ! { panic!("{self:?}, seed {seed}: {why}\n{}", input.escape_ascii()) };
        if memory > MAX_BYTES || (took > MAX_DURATION && !cfg!(test)) {
            fail(&format!("{took:?} and {memory} bytes"));
        }
        match ended {
            Err(_) => fail("the parser panicked"),
            Ok(Ok(())) => totals.accepted += 1,
            Ok(Err(refusal)) if self.is_readable(&refusal) => totals.refused += 1,
            Ok(Err(refusal)) => fail(&refusal),
        }
    }

    fn parse(self, input: &[u8]) -> Result<(), String> {
        let text = String::from_utf8_lossy(input);
        match self {
            Self::Topology => Topology::compile(&text, "f", &Echo)
                .map(drop)
                .map_err(|told| told.to_string()),
            Self::Tokens => Tokens::read(&text).map(drop),
            Self::Import => file::entries(input)
                .try_for_each(|entry| entry.map(drop))
                .map_err(|error| error.to_string()),
            Self::BatchResponse => batch_response::parse(input),
            Self::Unwrap => unwrap::parse(input),
        }
    }

    /// Whether the error names a location, fits a terminal and contains no secret.
    fn is_readable(self, refusal: &str) -> bool {
        let fits = |line: &str| {
            line.chars().count() <= MAX_WIDTH
                && !line.contains(|c: char| c.is_control() && c != '\t')
        };
        let place = match self {
            Self::Topology => "--> f:",
            Self::Tokens | Self::Import => "line ",
            // The detail is stored with its record.
            Self::BatchResponse | Self::Unwrap => "",
        };
        // A mutation may turn a token into a user name, which is shown in backticks.
        let shows_secret = refusal
            .split('`')
            .step_by(2)
            .any(|part| part.contains(SECRET));
        (refusal.contains(place) || refusal.contains("the limit of"))
            && refusal.lines().count() <= MAX_LINES
            && refusal.lines().all(fits)
            && !shows_secret
    }
}

fn change(input: &mut Vec<u8>, samples: &[Vec<u8>], random: &mut Random) {
    let at = random.index(input.len() + 1);
    let next = |from: usize, marks: &[u8]| {
        input[from..]
            .iter()
            .position(|byte| marks.contains(byte))
            .map_or(input.len(), |found| from + found)
    };
    let short = at..(at + random.index(8)).min(input.len());
    let (range, new) = match random.index(10) {
        0 => (short, Vec::new()),
        1 => (short, vec![u8::try_from(random.index(256)).unwrap()]),
        2 => (
            at..at,
            random
                .pick(&MARKS)
                .repeat(*random.pick(&[1, 1, 1, 2, 300]))
                .into_bytes(),
        ),
        3 => (short.clone(), input[short].repeat(random.index(1_000))),
        4 => (short.clone(), input[short].to_ascii_uppercase()),
        5 | 6 => {
            let lines: Vec<&[u8]> = random.pick(samples).split(|byte| *byte == b'\n').collect();
            let end = next(at, b"\n");
            (end..end, [b"\n", *random.pick(&lines)].concat())
        }
        _ => {
            let (opens, closes): (&[u8], &[u8]) = if input.starts_with(b"{") {
                (b":,", b",]}")
            } else {
                (b"=", b"\n")
            };
            let start = (next(at, opens) + 1).min(input.len());
            let values: Vec<&str> = VALUES.split('|').map(str::trim).collect();
            (
                start..next(start, closes),
                random.pick(&values).as_bytes().to_vec(),
            )
        }
    };
    input.splice(range, new);
}
