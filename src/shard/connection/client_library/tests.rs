use super::*;

fn connects_per_id(name: &str, version: &str) -> bool {
    Library::of_software(name, version).connects_per_id()
}

#[test]
fn only_known_libraries_are_assumed_to_connect_per_id() {
    assert!(connects_per_id("apache-kafka-java", "4.1.1"));
    assert!(connects_per_id("librdkafka", "2.10.0"));
    assert!(connects_per_id("librdkafka", "v2.12.1-3-gabcdef"));
    for wrapper in ["confluent-kafka-python", "karafka", "confluent-kafka-go"] {
        assert!(connects_per_id(wrapper, "2.12.0-rdkafka-2.12.0"));
        assert!(connects_per_id(wrapper, "v2.5.1-librdkafka-v2.12.0"));
        assert!(!connects_per_id(wrapper, "2.6.1-rdkafka-2.6.1"));
    }
    assert!(connects_per_id("confluent-kafka-go", "2.12.0"));
    assert!(!connects_per_id("karafka", "2.12.0"));
    assert!(connects_per_id("confluent-kafka-dotnet", "2.12.0"));

    assert!(!connects_per_id("confluent-kafka-dotnet", "2.9.0"));
    assert!(!connects_per_id("librdkafka", "2.9.9"));
    assert!(!connects_per_id("librdkafka", "1.9.2"));
    assert!(!connects_per_id("librdkafka", "?"));
    assert!(!connects_per_id("kafkajs", "2.2.4"));
    assert!(!connects_per_id("", ""));
}

#[test]
fn a_client_without_a_software_name_is_identified_by_its_default_client_id() {
    for (client_id, library) in [
        ("aiokafka-0.14.0", Library::Aiokafka),
        ("aiokafka-producer-1", Library::Aiokafka),
        ("kafka-python-2.0.2", Library::KafkaPython),
        ("rdkafka", Library::Other),
        ("my-aiokafka-app", Library::Other),
        ("", Library::Other),
    ] {
        assert_eq!(Library::of_client_id(client_id), library, "{client_id}");
    }
}

#[test]
fn the_mirror_is_a_worker_whatever_metadata_it_requests() {
    let library = Library::of_software(MIRROR_SOFTWARE, "0.3.0");

    assert!(library.connects_per_id() && library.is_worker_by_id("any"));
    let role = library.role(MetadataScope::AllTopics, Activity::None, false);
    assert_eq!(role, Role::Worker);
}

#[test]
fn workers_are_known_by_their_default_client_ids_and_those_of_streams() {
    for client_id in [
        "consumer-group-1",
        "producer-7",
        "app-8f0-StreamThread-1-consumer",
        "app-8f0-StreamThread-1-restore-consumer",
    ] {
        assert!(Library::Java.is_worker_by_id(client_id), "{client_id}");
    }
    for client_id in ["adminclient-1", "app-8f0-admin", "consumers", ""] {
        assert!(!Library::Java.is_worker_by_id(client_id), "{client_id}");
    }
    assert!(Library::Aiokafka.is_worker_by_id("aiokafka-producer-1"));
    assert!(!Library::Aiokafka.is_worker_by_id("aiokafka-0.14.0"));
    assert!(!Library::KafkaPython.is_worker_by_id("consumer-1"));
}
