//! The consumers of `tests/third-party/consumers` behind `handler.consumer`, while redrive is killed.

mod soak {
    use super::billing::Consumer;
    use super::scenario::{recovery_from_an_outage, retries_dead_letters_and_a_replay};

    #[test]
    fn a_spring_kafka_application_gets_retries_dead_letters_and_a_replay() {
        retries_dead_letters_and_a_replay(Consumer::Spring);
    }

    #[test]
    fn a_spring_kafka_application_with_retry_topics_recovers_from_an_outage() {
        recovery_from_an_outage();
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
