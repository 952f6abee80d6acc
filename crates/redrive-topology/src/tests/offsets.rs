//! `order.version = "offset"`.

use crate::environment::Process;
use crate::model::Topology;
use redrive_core::config::policy::OrderPolicy;
use redrive_core::time::format_duration;

fn order(keys: &str) -> Result<OrderPolicy, String> {
    let text = format!(
        "edition = 2\napp = 'a'\nkafka.bootstrap = ['localhost:9092']\n[pipeline.p]\nsource = 'in'\nstart = 'earliest'\n\
         handler.passthrough = {{}}\nretry.tiers = ['5s']\norder = {{ {keys} }}"
    );
    let mut topology =
        Topology::compile(&text, "t.toml", &Process).map_err(|problems| problems.to_string())?;
    Ok(topology.pipelines.remove(0).policy.order)
}

#[test]
fn keys_expire_a_week_after_their_dead_letters_by_default() {
    for (more, expiry) in [("", Some("22d")), (", forget-after = 'never'", None)] {
        let order = order(&format!("guard = 'latest', version = 'offset'{more}")).unwrap();
        assert!(order.uses_offsets());
        assert_eq!(order.forget_after.map(format_duration).as_deref(), expiry);
    }
}

#[test]
fn settings_that_do_not_fit_offsets_are_refused() {
    for (keys, message) in [
        (
            "guard = 'contiguous', version = 'offset'",
            "not consecutive",
        ),
        (
            "guard = 'latest', version = 'offset', equal = 'drop'",
            "has no effect",
        ),
        (
            "guard = 'latest', version = 'offsets'",
            "write `\"offset\"`",
        ),
        (
            "guard = 'latest', version.header = 'redrive-origin-offset'",
            "reserved-header",
        ),
        ("version = 'offset'", "without a guard"),
    ] {
        let problems = order(keys).unwrap_err();
        assert!(problems.contains(message), "{problems}");
    }
}
