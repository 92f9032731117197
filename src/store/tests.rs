//! Tests against a directory, and against a server on the loopback interface that sends prepared
//! responses. Configurations without an endpoint are only opened, which sends nothing.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::ops::Range;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use bytes::Bytes;

use crate::{Bucket, BucketConfig, Store};
use thalweg_runtime::store::{ObjectBody, StoreError, StoreOp, StoreOutput, StoreResult};

const WAIT: Duration = Duration::from_secs(30);
const SECRET: &str = "aHVudGVyMg==";
const S3_KEY: [(&str, &str); 2] = [("access_key_id", "dummy"), ("secret_access_key", SECRET)];

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn config(url: &str, options: Pairs<'_>, variables: Pairs<'_>) -> BucketConfig {
    let owned =
        |pairs: Pairs<'_>| Vec::from_iter(pairs.iter().map(|it| (it.0.into(), it.1.into())));
    BucketConfig {
        url: url.to_owned(),
        options: owned(options),
        variables: owned(variables),
        allows_metadata_service: false,
    }
}

fn start(config: &BucketConfig) -> Store {
    Store::start(Bucket::open(config).expect("valid settings"), 1).expect("a thread")
}

fn put(store: &Store, key: &str, text: &'static str) -> StoreResult {
    let (key, body) = (key.to_owned(), ObjectBody::new(move || vec![text.into()]));
    store.call(StoreOp::Put { key, body }, WAIT)
}

fn get(store: &Store, key: &str, range: Range<u64>) -> StoreResult {
    let key = key.to_owned();
    store.call(StoreOp::Get { key, range }, WAIT)
}

fn delete(store: &Store, key: &str) -> StoreResult {
    let key = key.to_owned();
    store.call(StoreOp::Delete { key }, WAIT)
}

fn list(store: &Store, prefix: &str, count_max: usize) -> Vec<(String, u64)> {
    let prefix = prefix.to_owned();
    match store.call(StoreOp::List { prefix, count_max }, WAIT) {
        Ok(StoreOutput::Listing(mut listed)) => {
            listed.sort();
            listed
        }
        other => panic!("{other:?}"),
    }
}

fn message(result: StoreResult) -> String {
    match result {
        Err(StoreError::Failed(message)) => message,
        other => panic!("{other:?}"),
    }
}

/// Starts a server that gives every request this response. Returns its URL, and the head of each
/// request in lower case.
fn serve(status: &'static str, body: String) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (sender, requests) = channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten().map(BufReader::new) {
            let lines = stream.by_ref().lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|it| !it.is_empty())).join("\n");
            let _ = sender.send(head.to_lowercase());
            let length = body.len();
            let headers = format!("connection: close\r\ncontent-length: {length}\r\netag: x");
            let _ = write!(
                stream.get_mut(),
                "HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}"
            );
            // Closing with unread bytes would reset the connection.
            let _ = stream.read_to_end(&mut Vec::new());
        }
    });
    (url, requests)
}

fn s3_at(endpoint: &str) -> Store {
    let options = [S3_KEY[0], S3_KEY[1], ("endpoint", endpoint)];
    start(&config("s3://bucket/a/b", &options, &[]))
}

fn refusal(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>signed with {SECRET}</Message></Error>")
}

#[test]
fn a_directory_stores_reads_lists_and_deletes_without_leaving_folders() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let root = scratch.path();
    let store = start(&config(&format!("file://{}", root.display()), &[], &[]));
    let objects = [("t/1/a", "0123456789"), ("t/1/b", ""), ("t/10/c", "x")];
    let bytes = |text: &'static str| Ok(StoreOutput::Bytes(Bytes::from(text)));

    for (key, text) in objects {
        assert_eq!(put(&store, key, text), Ok(StoreOutput::Done));
    }

    assert_eq!(get(&store, "t/1/a", 2..5), bytes("234"));
    assert_eq!(get(&store, "t/1/a", 8..u64::MAX), bytes("89"));
    for (key, range) in [("t/1/a", 10..12), ("t/1/a", 3..3), ("t/1/b", 0..1)] {
        assert_eq!(get(&store, key, range), bytes(""));
    }
    assert_eq!(get(&store, "t/1/c", 0..0), Err(StoreError::NotFound));
    let expected = [("t/1/a".to_owned(), 10), ("t/1/b".to_owned(), 0)];
    assert_eq!(list(&store, "t/1", 9), expected);
    assert_eq!(list(&store, "t", 2).len(), 2);
    assert_eq!(list(&store, "u", 9), []);
    assert_eq!(store.folders("", WAIT), Ok(vec!["t".to_owned()]));
    for key in ["t/1/a", "t/1/a", "t/1/b", "t/10/c"] {
        assert_eq!(delete(&store, key), Ok(StoreOutput::Done));
    }
    std::fs::remove_dir(root).expect("it exists, and is empty");
    for result in [get(&store, "t/1/a", 0..1), put(&store, "t/1/a", "x")] {
        assert!(message(result).starts_with("cannot open the store's directory: No such"));
    }
}

#[test]
fn a_refusal_is_one_line_with_its_cause_and_is_not_retried() {
    for (status, code, expected) in [
        ("404 Not Found", "NoSuchBucket", "the bucket does not exist"),
        ("404 Not Found", "", "the bucket or the endpoint is wrong"),
        ("403 Forbidden", "AccessDenied", "access denied (HTTP 403"),
        ("403 Forbidden", "SignatureDoesNotMatch", "access denied: "),
        ("503 Slow Down", "SlowDown", "the store throttles requests"),
        (
            "500 Error",
            "two words",
            "the store is unavailable (HTTP 500)",
        ),
    ] {
        let (endpoint, requests) = serve(status, refusal(code));
        let store = s3_at(&endpoint);

        let results = [get(&store, "k", 0..1), put(&store, "k", "x")];

        for message in results
            .into_iter()
            .chain([delete(&store, "k")])
            .map(message)
        {
            assert!(message.starts_with(expected), "{message}");
            assert!(!message.contains(SECRET), "{message}");
        }
        assert_eq!(requests.try_iter().count(), 3, "{status}");
    }
}

#[test]
fn only_a_missing_object_is_not_found_and_its_deletion_succeeds() {
    let (endpoint, requests) = serve("404 Not Found", refusal("NoSuchKey"));
    let store = s3_at(&endpoint);

    assert_eq!(get(&store, "k", 5..9), Err(StoreError::NotFound));
    assert_eq!(delete(&store, "k"), Ok(StoreOutput::Done));

    let requests = Vec::from_iter(requests.try_iter());
    assert!(requests[0].contains("range: bytes=5-8"), "{requests:?}");
    assert!(requests[1].starts_with("delete /bucket/a/b/k "));
}

#[test]
fn a_store_that_ends_its_listings_after_one_page_is_noticed() {
    let continues = |rest: &str| {
        let object =
            "<Key>a/b/p/k</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
        let page =
            format!("<ListBucketResult><Contents>{object}</Contents>{rest}</ListBucketResult>");
        let (endpoint, requests) = serve("200 OK", page);
        let result = s3_at(&endpoint).continues_listings("p", WAIT);
        assert!(
            requests
                .try_recv()
                .expect("a request")
                .contains("max-keys=1")
        );
        result
    };

    assert_eq!(continues("<IsTruncated>true</IsTruncated>"), Ok(false));
    assert_eq!(
        continues("<NextContinuationToken>t</NextContinuationToken>"),
        Ok(true)
    );
}

#[test]
fn a_closed_port_and_a_silent_server_are_named() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    let options = [
        S3_KEY[0],
        S3_KEY[1],
        ("endpoint", &endpoint),
        ("timeout", "1s"),
    ];
    let store = start(&config("s3://bucket", &options, &[]));

    let silent = message(get(&store, "k", 0..1));
    drop(listener);
    let closed = message(get(&store, "k", 0..1));

    assert!(silent.starts_with("timeout"), "{silent}");
    assert!(closed.contains("Connection refused"), "{closed}");
}

#[test]
fn no_error_of_azure_or_gcs_has_the_token() {
    let (endpoint, requests) = serve("403 Forbidden", refusal("AuthenticationFailed"));
    let token = format!("sv=1&sig={SECRET}");
    let azure = [
        ("AZURE_STORAGE_ACCOUNT", "dummy"),
        ("AZURE_STORAGE_SAS_TOKEN", &token),
    ];
    for (url, variables) in [
        ("az://container", &azure[..]),
        ("gs://bucket", &[("GOOGLE_BEARER_TOKEN", SECRET)]),
    ] {
        let store = start(&config(url, &[("endpoint", &endpoint)], variables));

        let message = message(get(&store, "k", 0..1));

        let expected = "access denied: the credentials are wrong (HTTP 403 AuthenticationFailed)";
        assert_eq!(message, expected);
        let request = requests.try_recv().expect("a request");
        assert!(request.contains("ahvudgvymg"), "{request}");
    }
}

#[test]
fn options_replace_the_endpoint_and_the_credentials_of_the_environment() {
    let (endpoint, requests) = serve("200 OK", String::new());
    let (other, misled) = serve("200 OK", String::new());
    let variables = [
        ("AWS_ACCESS_KEY_ID", "of-environment\n"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_SESSION_TOKEN", "session"),
        ("AWS_ENDPOINT_URL_S3", &other),
    ];
    let options = [("endpoint", endpoint.as_str()), S3_KEY[0], S3_KEY[1]];

    for count in [1, 3] {
        let store = start(&config("s3://bucket", &options[..count], &variables));
        assert_eq!(put(&store, "k", "x"), Ok(StoreOutput::Done));
    }

    let requests = Vec::from_iter(requests.try_iter());
    assert!(requests[0].contains("credential=of-environment/"));
    assert!(requests[0].contains("x-amz-security-token: session"));
    assert!(requests[1].contains("credential=dummy/"));
    assert!(!requests[1].contains("session"), "{requests:?}");
    assert!(!requests[1].contains("unsigned-payload"), "{requests:?}");
    assert_eq!(misled.try_iter().count(), 0);
}

#[test]
fn incomplete_credentials_leave_the_bucket_without_a_client() {
    let lacks = |url, variables: &[&str]| {
        let variables = Vec::from_iter(variables.iter().map(|it| (*it, SECRET)));
        let options = [("account_name", "dummy")];
        let options = &options[..usize::from(url == "az://c")];
        let bucket = Bucket::open(&config(url, options, &variables)).expect(url);
        bucket.missing_credentials().is_some()
    };
    let client = ["AZURE_CLIENT_ID", "AZURE_TENANT_ID"];

    for url in ["s3://b", "gs://b", "az://c"] {
        assert!(lacks(url, &[]), "{url}");
    }
    assert!(lacks("s3://b", &["AWS_ACCESS_KEY_ID"]));
    assert!(lacks("s3://b", &["AWS_ROLE_ARN"]));
    assert!(lacks("s3://b", &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"]));
    assert!(lacks("az://c", &client));
    assert!(!lacks(
        "s3://b",
        &["AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"]
    ));
    assert!(!lacks(
        "az://c",
        &[client[0], client[1], "AZURE_FEDERATED_TOKEN_FILE"]
    ));
    assert!(!lacks("az://c", &["AZURE_STORAGE_KEY"]));
}

#[test]
fn the_metadata_service_gets_a_request_only_if_that_is_allowed() {
    let (endpoint, to_store) = serve("200 OK", String::new());
    let (service, to_service) = serve("403 Forbidden", String::new());
    let options = [
        ("endpoint", endpoint.as_str()),
        ("metadata_endpoint", &service),
    ];
    let mut config = config("s3://bucket", &options, &[]);

    let refused = message(put(&start(&config), "k", "x"));
    assert!(refused.starts_with("no credentials"), "{refused}");
    assert_eq!(to_service.try_iter().count(), 0);
    config.allows_metadata_service = true;
    let denied = message(put(&start(&config), "k", "x"));

    assert_eq!(denied, "cannot get credentials: access denied (HTTP 403)");
    assert_eq!(to_service.try_iter().count(), 1);
    assert_eq!(to_store.try_iter().count(), 0);
}

#[test]
fn invalid_settings_are_refused_without_their_values() {
    let with_key = |option| [S3_KEY[0], S3_KEY[1], option];
    let json = format!("{{\"disable_oauth\": \"{SECRET}\"}}");
    let cases: [(&str, Pairs<'_>, &str); 13] = [
        (SECRET, &[], "must have the form s3://"),
        ("https://host/bucket", &[], "option.endpoint"),
        ("s3://host:9000/bucket", &[], "option.endpoint"),
        ("s3:///prefix", &[], "must name a bucket"),
        ("s3://bucket/a/../b", &[], "prefix"),
        ("file://tier", &[], "absolute path"),
        ("file:///tier", &S3_KEY, "not an option of file://"),
        ("gs://b", &S3_KEY, "access_key_id is not an option of gs://"),
        ("s3://b", &[("endpoint", SECRET)], "must be https://"),
        ("s3://b", &with_key(("allow_http", SECRET)), "as boolean"),
        ("s3://b", &with_key(("timeout", "1")), "[timeout]"),
        ("gs://b", &[("service_account_key", &json)], "[hidden]"),
        ("az://c", &[("account_key", SECRET)], "option.account_name"),
    ];
    for (url, options, expected) in cases {
        let error = Bucket::open(&config(url, options, &[])).expect_err(url);

        assert!(error.contains(expected), "{url}: {error}");
        assert!(!error.contains(SECRET), "{error}");
    }
}
