//! Tests of deletions against a stub leader that loses its first DeleteRecords response.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use super::*;
use crate::{Connector, text};
use thalweg_wire::messages::api_versions_response::ApiVersion;
use thalweg_wire::messages::delete_records_response::DeleteRecordsTopicResult;
use thalweg_wire::messages::delete_topics_response::{DeletableTopicResult, DeleteTopicsResponse};
use thalweg_wire::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use thalweg_wire::messages::metadata_response::MetadataResponseBroker;
use thalweg_wire::messages::{ApiVersionsResponse, DeleteRecordsResponse, ListOffsetsResponse};
use thalweg_wire::{ApiKey, RequestHeader, reply};

const TIMEOUT: Duration = Duration::from_secs(30);

fn metadata(port: u16, id: u128) -> MetadataResponse {
    let broker = MetadataResponseBroker::default()
        .with_host(text("127.0.0.1"))
        .with_port(port.into());
    let topic = MetadataResponseTopic::default()
        .with_name(Some(topic_name("t")))
        .with_topic_id(Uuid::from_u128(id))
        .with_partitions(vec![Default::default()]);
    MetadataResponse::default()
        .with_brokers(vec![broker])
        .with_topics(vec![topic])
}

/// Serves one partition, which ends at offset 5 and grows after each deletion.
fn serve(mut stream: TcpStream, deleted: &Mutex<Vec<i64>>, is_recreated: bool) -> Option<()> {
    let apis = [
        (ApiKey::Metadata, 12),
        (ApiKey::ListOffsets, 5),
        (ApiKey::DeleteRecords, 1),
        (ApiKey::DeleteTopics, 4),
    ];
    let apis = apis.map(|(api, max)| {
        ApiVersion::default()
            .with_api_key(api as i16)
            .with_max_version(max)
    });
    let versions = ApiVersionsResponse::default().with_api_keys(apis.into());
    let port = stream.local_addr().ok()?.port();
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length).ok()?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame).ok()?;
        let to = RequestHeader::parse(&mut frame.clone().into())
            .ok()?
            .reply_to();
        let mut deleted = deleted.lock().unwrap();
        let id = 1 + u128::from(is_recreated && !deleted.is_empty());
        let response = match to.api {
            ApiKey::ApiVersions => reply::encode(to, &versions),
            ApiKey::Metadata => reply::encode(to, &metadata(port, id)),
            ApiKey::ListOffsets => {
                let end = 5 + deleted.len() as i64;
                let end = ListOffsetsPartitionResponse::default().with_offset(end);
                let topic = ListOffsetsTopicResponse::default().with_partitions(vec![end]);
                reply::encode(to, &ListOffsetsResponse::default().with_topics(vec![topic]))
            }
            ApiKey::DeleteTopics => {
                let code = thalweg_wire::ErrorCode::NotController.code();
                let topics = vec![DeletableTopicResult::default().with_error_code(code)];
                reply::encode(to, &DeleteTopicsResponse::default().with_responses(topics))
            }
            _ => {
                // The request ends with the offset, and four bytes of timeout.
                deleted.push(i64::from_be_bytes(*frame[..frame.len() - 4].last_chunk()?));
                if deleted.len() == 1 {
                    return None;
                }
                let topic = DeleteRecordsTopicResult::default();
                let topics = vec![topic.with_partitions(vec![Default::default()])];
                reply::encode(to, &DeleteRecordsResponse::default().with_topics(topics))
            }
        };
        stream.write_all(&response.unwrap()).ok()?;
    }
}

/// Starts the stub. Returns its address, and the offsets of the deletions that it gets.
fn start(is_recreated: bool) -> (String, Arc<Mutex<Vec<i64>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let deleted = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&deleted);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let deleted = Arc::clone(&shared);
            thread::spawn(move || serve(stream, &deleted, is_recreated));
        }
    });
    (address, deleted)
}

/// Empties the topic, and checks the offsets of the deletions and a part of the result.
fn check(is_recreated: bool, retry_timeout: Duration, offsets: &[i64], expected: &str) {
    let (address, deleted) = start(is_recreated);
    let mut connector = Connector::plaintext();
    connector.retry_timeout = retry_timeout;

    let result = Admin::new(&connector, &address).empty_topic("t");

    assert!(format!("{result:?}").contains(expected), "{result:?}");
    assert_eq!(*deleted.lock().unwrap(), offsets);
}

#[test]
fn a_repeated_deletion_keeps_the_records_written_since_the_first() {
    check(false, TIMEOUT, &[5, 5], "Ok");
}

#[test]
fn a_deletion_is_not_repeated_on_a_new_topic_of_the_same_name() {
    check(true, TIMEOUT, &[5], "created again");
}

#[test]
fn no_request_is_sent_after_the_deadline() {
    let (address, deleted) = start(false);
    let mut connector = Connector::plaintext();
    connector.deadline = Some(Instant::now());
    let mut client = connector.connect(&address).unwrap();

    let result = client.call(&delete_records_request("t", &[0], |_| 5));

    assert!(result.unwrap_err().message.contains("took too long"));
    assert!(deleted.lock().unwrap().is_empty());
}

#[test]
fn end_offsets_that_arrive_late_delete_nothing() {
    check(false, Duration::ZERO, &[], "nothing was deleted");
}

#[test]
fn a_broker_that_lists_no_controller_has_its_refusal_reported() {
    let (address, _) = start(false);

    let result = Admin::new(&Connector::plaintext(), &address).delete_topic("t");

    let message = result.unwrap_err().message;
    assert!(message.contains("repeat the command"), "{message}");
}
