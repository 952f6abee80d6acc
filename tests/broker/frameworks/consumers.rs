//! The consumers of `tests/consumers` behind `handler.consumer`, while redrive is killed.

mod soak {
    use super::billing::Consumer;
    use super::scenario::retries_dead_letters_and_a_replay;

    #[test]
    fn a_spring_kafka_application_gets_retries_dead_letters_and_a_replay() {
        retries_dead_letters_and_a_replay(Consumer::Spring);
    }

    #[test]
    fn a_connect_sink_gets_retries_dead_letters_and_a_replay() {
        retries_dead_letters_and_a_replay(Consumer::Connect);
    }

    #[test]
    fn a_python_consumer_gets_retries_dead_letters_and_a_replay() {
        retries_dead_letters_and_a_replay(Consumer::Python);
    }
}

mod billing;
mod scenario;
