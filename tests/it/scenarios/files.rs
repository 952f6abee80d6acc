//! How scenario files are found and read.

use super::{HTTP, Project, SEND, scripted};

const EXPECT: &str = "{ expect = { outputs = 1 } }";
const NO_SUCH_KEY: &str = "no `send` has the `key` of this step";

#[test]
fn an_invalid_step_is_reported_with_its_line_and_a_hint() {
    for (step, message) in [
        (
            "{ sned = {} }",
            "`sned` is unknown here\nhint: did you mean `send`?",
        ),
        (
            "{ expect = { dead_letters = 0 } }",
            "did you mean `dead-letters`?",
        ),
        (
            "{ expect = { calls = [{ value = 1 }] } }",
            "hint: use one of `key`, `attempt`",
        ),
        ("{ handler = 'time-out' }", "did you mean `timeout`?"),
        ("{ handler = 503 }", "write `handler = { status = 503 }`"),
        ("{ handler = '429' }", "write `handler = { status = 429 }`"),
        ("{ handler = { times = 2 } }", "either `status` or `fault`"),
        ("{ handler = { status = 99 } }", "invalid status 99"),
        ("{ wait = 10 }", "it has no unit"),
        ("{ wait = '1s', crash = {} }", "exactly one action"),
        ("{}", "exactly one action"),
        ("{ send = { key = 'a' } }", "exactly one value"),
        (
            "{ send = { file = 'missing.bin' } }",
            "cannot read `scenarios/missing.bin`",
        ),
        (
            "{ send = { text = '', count = 100001 } }",
            "above the limit",
        ),
        ("{ expect = { key = 'a' } }", "`expect` states nothing"),
        (
            "{ expect = { get = { path = '@elsewhere' } } }",
            "does not start with `/`",
        ),
        ("{ wait = “1s” }", "typographic quotes"),
        ("{ handler = { status = 503, key = 'A' } }", NO_SUCH_KEY),
        ("{ expect = { key = 'b', dead-letters = 0 } }", NO_SUCH_KEY),
        ("{ expect = { key = 'a ', outputs = [] } }", NO_SUCH_KEY),
        ("{ crash = { key = 'b' } }", NO_SUCH_KEY),
        ("{ replay = { key = 'b' } }", NO_SUCH_KEY),
        ("{ close = { key = 'b' } }", NO_SUCH_KEY),
    ] {
        let run = scripted("", &[SEND, step, EXPECT]);
        run.assert(2, "error: scenarios/one.toml:3: ");
        run.assert(2, message);
        run.assert(2, "\nhint: ");
    }
}

#[test]
fn a_run_that_could_not_fail_is_an_error() {
    Project::new(HTTP)
        .run(&[])
        .assert(2, "no scenarios at `scenarios`");
    Project::new(HTTP)
        .run(&["x.toml"])
        .assert(2, "no scenarios at `x.toml`");
    scripted("", &[SEND]).assert(2, "has no `expect`");
}

#[test]
fn a_step_may_name_a_numbered_key_or_the_key_of_an_expected_output() {
    let send = "{ send = { key = 'k{n}', text = '', count = 3 } }";
    let unsent = "{ expect = { key = 'k3', calls = 0 } }";
    scripted("", &[unsent, send]).assert(0, "1 passed");
    let beyond = "{ expect = { key = 'k4', calls = 0 } }";
    scripted("", &[send, beyond]).assert(2, NO_SUCH_KEY);

    let before = "{ expect = { key = 'receipt', outputs = 0 } }";
    let after = "{ expect = { key = 'receipt', outputs = 1 } }";
    scripted("", &[before, SEND, after]).assert(1, "outputs: expected 1, found 0");
}

#[test]
fn a_scenario_names_one_of_several_pipelines() {
    let second = "[pipeline.mail]\nsource = 'mail'\nstart = 'earliest'\noutput = 'sent'\n\
                  retry.tiers = ['5s']\nhandler.passthrough = {}";
    let project = Project::new(&format!("{HTTP}{second}"));
    let run = project.scenario("one", &[SEND, EXPECT]).run(&[]);
    run.assert(2, "`pipeline = \"mail\"`");
    let expect = "{ expect = { outputs = [{ topic = 'sent' }] } }";
    let named = format!("pipeline = 'mail'\nsteps = [{SEND}, {expect}]");
    let run = project.write("scenarios/one.toml", named).run(&[]);
    run.assert(0, "1 passed");
}

#[test]
fn tables_windows_encodings_and_value_files_are_read() {
    let text = "\u{feff}[[steps]]\r\nsend.file = 'order.bin'\r\n\r\n[[steps]]\r\n\
                [steps.expect]\r\noutputs = [{ text = \"7\\r\\n\" }]\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let project = Project::new(HTTP);
    project.write("scenarios/order.bin", "7\r\n");
    project.write("scenarios/._a.toml", [0, 5, 22, 7]);
    project.write("scenarios/a.toml", text);
    project.write("scenarios/b.TOML", utf16);
    project.run(&[]).assert(0, "ok    a\nok    b\n2 passed");
}

#[test]
fn the_examples_of_the_reference_are_valid() {
    let page = include_str!("../../../docs/reference/scenarios.md");
    let project = Project::new(HTTP);
    for (index, rest) in page.split("```toml").skip(1).enumerate() {
        let block = rest.split("```").next().unwrap();
        project.write(&format!("scenarios/{index}.toml"), block);
    }
    let run = project.run(&[]);
    run.assert(2, "ok    a payment survives an outage");
    run.assert(2, "`get` needs the real HTTP handler");
}
