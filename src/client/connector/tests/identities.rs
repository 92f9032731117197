//! Tests that each connector logs in with its own credentials. Stub brokers report the user names.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::{Admin, Client, ClientSecurity, Connector, text};
use thalweg_wire::messages::api_versions_response::ApiVersion;
use thalweg_wire::messages::metadata_response::MetadataResponseBroker;
use thalweg_wire::messages::{
    ApiVersionsResponse, DescribeAclsResponse, MetadataResponse, SaslAuthenticateResponse,
    SaslHandshakeResponse,
};
use thalweg_wire::{ApiKey, ErrorCode, RequestHeader, reply};

/// Accepts any PLAIN login and denies DescribeAcls. The cluster id in Metadata is the user,
/// followed by the `number` of the connection.
fn serve(mut stream: TcpStream, number: usize) -> std::io::Result<()> {
    let apis = [
        (ApiKey::SaslAuthenticate, 1),
        (ApiKey::Metadata, 4),
        (ApiKey::DescribeAcls, 1),
    ];
    let api = |(key, version)| {
        ApiVersion::default()
            .with_api_key(key as i16)
            .with_max_version(version)
    };
    let versions = ApiVersionsResponse::default().with_api_keys(apis.map(api).into());
    let broker = MetadataResponseBroker::default()
        .with_host(text("127.0.0.1"))
        .with_port(stream.local_addr()?.port().into());
    let mut metadata = MetadataResponse::default().with_brokers(vec![broker]);
    let denial = DescribeAclsResponse::default()
        .with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
    loop {
        let mut length = [0; 4];
        stream.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        stream.read_exact(&mut frame)?;
        let to = RequestHeader::parse(&mut frame.clone().into())
            .unwrap()
            .reply_to();
        let response = match to.api {
            ApiKey::ApiVersions => reply::encode(to, &versions),
            ApiKey::SaslHandshake => reply::encode(to, &SaslHandshakeResponse::default()),
            ApiKey::SaslAuthenticate => {
                // The request ends with NUL, the user, NUL and the password (RFC 4616).
                let user = frame.rsplit(|byte| *byte == 0).nth(1).unwrap();
                metadata.cluster_id = Some(text(&format!("{} {number}", user.escape_ascii())));
                reply::encode(to, &SaslAuthenticateResponse::default())
            }
            ApiKey::DescribeAcls => reply::encode(to, &denial),
            _ => reply::encode(to, &metadata),
        };
        stream.write_all(&response.unwrap())?;
    }
}

fn start_broker() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for (number, stream) in listener.incoming().flatten().enumerate() {
            thread::spawn(move || serve(stream, number));
        }
    });
    address
}

fn connector_of(user: &str) -> Connector {
    let security = ClientSecurity::from_properties(&|key| match key {
        "security.protocol" => Some("SASL_PLAINTEXT".to_owned()),
        "sasl.mechanism" => Some("PLAIN".to_owned()),
        "sasl.username" => Some(user.to_owned()),
        "sasl.password" => Some("secret".to_owned()),
        _ => None,
    });
    Connector::new(Arc::new(security.unwrap()))
}

fn login_of(mut client: Client) -> Option<String> {
    Some(client.brokers().unwrap().cluster_id?.to_string())
}

#[test]
fn two_clusters_are_used_with_different_credentials_in_one_process() {
    let sides = ["alice", "bob"].map(|user| {
        let client = connector_of(user).connect(&start_broker()).unwrap();
        (user, client)
    });

    for (user, mut client) in sides {
        let other = client.connect_other(|_| 0).unwrap();
        let (connector, address) = (client.connector(), client.address());
        let timeout = Duration::from_secs(60);
        let on_thread = connector.query_each([(address.to_owned(), ())], timeout, login_of);
        let denial = Admin::new(connector, address).describe_acls(&[]);

        assert_eq!(login_of(client), Some(format!("{user} 0")));
        assert_eq!(login_of(other), Some(format!("{user} 1")));
        assert_eq!(on_thread, [((), format!("{user} 2"))]);
        let message = denial.unwrap_err().message;
        assert!(message.contains(&format!("user {user} lacks")), "{message}");
    }
}

#[test]
fn a_pooled_connection_serves_only_the_login_that_opened_it() {
    let (address, pool) = (start_broker(), Some(Arc::default()));
    let [alice, bob, alice_again] = ["alice", "bob", "alice"].map(|user| Connector {
        pool: pool.clone(),
        ..connector_of(user)
    });
    let anonymous = Connector {
        pool,
        ..Connector::plaintext()
    };
    let login = |connector: &Connector| login_of(connector.connect(&address).unwrap());

    let logins = [&alice, &bob, &alice_again, &alice, &bob].map(|it| login(it).unwrap());

    assert_eq!(logins, ["alice 0", "bob 1", "alice 2", "alice 0", "bob 1"]);
    assert_eq!(login(&anonymous), None);
    alice.connect(&address).unwrap().close();
    assert_eq!(login(&alice).unwrap(), "alice 4");
}
