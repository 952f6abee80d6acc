//! `renamed-from`, `separate-from` and `topics.abandoned`.

use crate::model::{Pipeline, Topology};
use redrive_core::record::position::TopicName;

use super::Given;

fn compile(pipelines: &str) -> Result<Vec<Pipeline>, String> {
    let text = format!(
        "edition = 2\napp = 'shop'\nkafka.bootstrap = 'localhost:9092'\n\
         defaults = {{ start = 'latest', handler.passthrough = {{}}, retry.tiers = ['5s'] }}\n\
         [pipeline]\n{pipelines}"
    );
    let topology = Topology::compile(&text, "t.toml", &Given);
    topology
        .map(|topology| topology.pipelines)
        .map_err(|errors| errors.to_string())
}

#[test]
fn a_renamed_pipeline_differs_only_in_its_name() {
    for keys in [
        "source = 'in'",
        "source = 'in', identity.default-id = 'content', topics.prefix = 'main.'",
        "sources = ['a', 'b.*']",
    ] {
        let old = compile(&format!("old = {{ {keys} }}")).unwrap().remove(0);
        let renamed = format!("new = {{ renamed-from = 'old', {keys} }}");
        let mut new = compile(&renamed).unwrap().remove(0);
        assert_eq!([&*new.name, &*new.policy.name], ["new"; 2]);
        assert_eq!([new.stored_name(), new.policy.stored_name()], ["old"; 2]);

        new.name.clone_from(&old.name);
        new.policy.name.clone_from(&old.name);
        new.policy.renamed_from = None;
        assert_eq!(format!("{new:#?}"), format!("{old:#?}"));
    }
}

#[test]
fn two_pipelines_cannot_have_one_stored_name() {
    let renamed = "new = { source = 'a', renamed-from = 'old' }";
    for other in [
        "old = { source = 'b' }",
        "other = { source = 'b', renamed-from = 'old' }",
    ] {
        let errors = compile(&format!("{renamed}\n{other}")).unwrap_err();
        assert!(errors.contains("has the name `old`, or had it"), "{errors}");
        assert_eq!(errors.matches("error[").count(), 1, "{errors}");
    }
}

#[test]
fn an_earlier_name_is_that_of_another_pipeline() {
    for (key, expected) in [
        ("renamed-from = 'p'", "is the pipeline's own name"),
        (
            "renamed-from = 'shop.q'",
            "cannot be the name of a pipeline",
        ),
        (
            "separate-from = ['q', '']",
            "cannot be the name of a pipeline",
        ),
        ("topics.abandoned = 'a b'", "Kafka refuses the topic name"),
    ] {
        let errors = compile(&format!("p = {{ source = 'a', {key} }}")).unwrap_err();
        assert!(errors.contains(expected), "{errors}");
    }
}

#[test]
fn a_confirmation_is_one_name_or_a_list() {
    let keys = "p = { source = 'a', separate-from = 'q', topics.abandoned = ['x', 'y'] }";
    let pipeline = compile(keys).unwrap().remove(0);
    assert_eq!(pipeline.separate_from, ["q"]);
    assert_eq!(pipeline.topics.abandoned, ["x", "y"].map(TopicName::new));
}
