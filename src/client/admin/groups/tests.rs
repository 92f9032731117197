//! Tests of `group describe` against a stub coordinator.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use bytes::Bytes;

use super::Admin;
use crate::{Connector, text};
use thalweg_wire::messages::api_versions_response::ApiVersion;
use thalweg_wire::messages::{
    ApiVersionsResponse, DescribeGroupsResponse, FindCoordinatorResponse,
};
use thalweg_wire::{ApiKey, RequestHeader, reply};

/// Serves a coordinator without classic groups, which sends an empty frame for the `broken` API.
fn serve(mut stream: TcpStream, broken: Option<ApiKey>) -> std::io::Result<()> {
    let apis = [ApiKey::FindCoordinator, ApiKey::DescribeGroups];
    let apis = apis.into_iter().chain(broken);
    let apis = apis.map(|api| ApiVersion::default().with_api_key(api as i16));
    let versions = ApiVersionsResponse::default().with_api_keys(apis.collect());
    let coordinator = FindCoordinatorResponse::default()
        .with_host(text("127.0.0.1"))
        .with_port(stream.local_addr()?.port().into());
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame)?;
        let to = RequestHeader::parse(&mut frame.into()).unwrap().reply_to();
        let response = match to.api {
            ApiKey::ApiVersions => reply::encode(to, &versions),
            ApiKey::FindCoordinator => reply::encode(to, &coordinator),
            ApiKey::DescribeGroups => reply::encode(to, &DescribeGroupsResponse::default()),
            _ => Ok(Bytes::from_static(&[0; 4])),
        };
        stream.write_all(&response.unwrap())?;
    }
}

fn check(broken: Option<ApiKey>, expected: &str) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(stream, broken));
        }
    });
    let admin = Admin::new(&Connector::plaintext(), &address);

    let failure = admin.describe_group("g").map(drop).unwrap_err();

    assert!(failure.message.contains(expected), "{}", failure.message);
}

#[test]
fn a_broker_without_the_newer_group_apis_has_no_such_groups() {
    check(None, "there is no group g");
}

#[test]
fn a_failed_describe_request_is_not_reported_as_a_missing_group() {
    check(Some(ApiKey::ConsumerGroupDescribe), "does not speak Kafka");
}
