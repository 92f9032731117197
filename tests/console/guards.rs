//! What the console refuses, with or without a login.

use std::io::{BufReader, Read, Write};

use serde_json::json;

use super::browser::{JSON, Reply, changes};
use super::{ANY_PORT, Node, SMALL};
use crate::support::{Broker, Scratch, batch_of, serve, system};

#[test]
fn foreign_hosts_origins_and_content_types_are_refused_and_change_nothing() {
    let node = Node::open(&[&ANY_PORT[..], &["--console-hosts", "kafka.example"]].concat());
    let browser = node.browser();
    let with_host = |path, host| browser.raw(&format!("GET {path} HTTP/1.1\r\n{host}\r\n\r\n"));
    let create = |headers: &str, name: &str| {
        let body = json!({ "name": name }).to_string();
        browser.send("POST /api/v1/topics", headers, &body)
    };

    for path in ["/", "/api/v1/topics"] {
        for host in ["Host: localhost:1", "Host: [::1]", "Host: KAFKA.example:80"] {
            assert_eq!(with_host(path, host).status, 200, "{host}");
        }
        for host in ["Host: foreign.example", "Host: localhost.foreign.example"] {
            assert_eq!(with_host(path, host).error(), (403, "foreign_host"));
        }
        assert_eq!(with_host(path, "Accept: */*").status, 400);
        assert_eq!(with_host(path, "Host: localhost\r\nHost: a").status, 400);
    }
    assert_eq!(with_host("http://a/", "Host: localhost").status, 400);
    for header in [
        "Origin: http://foreign.example\r\n",
        "Origin: http://127.0.0.1:1\r\n",
        "Origin: null\r\n",
        "Sec-Fetch-Site: cross-site\r\n",
        "Sec-Fetch-Site: same-site\r\n",
    ] {
        let refused = (403, "foreign_origin");
        assert_eq!(create(&format!("{JSON}{header}"), "no").error(), refused);
        let read = browser.send("GET /api/v1/topics", header, "");
        assert_eq!(read.error(), refused);
    }
    for header in ["", "Content-Type: text/plain; a=application/json\r\n"] {
        assert_eq!(create(header, "no").status, 415);
    }
    assert_eq!(browser.send("OPTIONS /api/v1/topics", "", "").status, 405);
    let origin = format!("Origin: http://{}\r\n", browser.address);
    create(
        &format!("{JSON}{origin}Sec-Fetch-Site: same-origin\r\n"),
        "yes",
    )
    .ok();
    assert_eq!(node.command("topic list"), json!(["yes"]));
}

#[test]
fn every_response_is_inert_and_requests_and_connections_are_bounded() {
    let node = Node::open(&ANY_PORT);
    let browser = node.browser();
    node.broker.connect().create_topic("orders", 1);
    let announce = |route: &str, bytes: usize| {
        let line = format!("POST /api/v1/{route} HTTP/1.1\r\nHost: localhost");
        browser.raw(&format!("{line}\r\n{JSON}Content-Length: {bytes}\r\n\r\n"))
    };
    let download = browser.get("topics/orders/records?format=csv");
    let chunked = format!(
        "POST /api/v1/topics HTTP/1.1\r\nHost: localhost\r\n{JSON}Transfer-Encoding: chunked\r\n\
         \r\n10001\r\n{}",
        " ".repeat(0x10001)
    );

    assert!(download.head.contains("content-disposition: attachment"));
    let page = browser.send("GET /", "", "");
    for reply in [page, browser.get("topics"), browser.get("absent"), download] {
        for header in ["default-src 'self'", "frame-ancestors 'none'", "nosniff"] {
            assert!(reply.head.contains(header), "{reply:?}");
        }
        assert!(!reply.head.contains("access-control") && !reply.head.contains("cookie"));
    }
    assert_eq!(browser.send("GET /../Cargo.toml", "", "").status, 404);
    assert_eq!(announce("topics", (64 << 10) + 1).status, 413);
    assert_eq!(announce("topics/orders/records", (4 << 20) + 1).status, 413);
    assert_eq!(browser.raw(&chunked).status, 413);
    let endless = format!("GET / HTTP/1.1\r\nHost: {}", "a".repeat(200 << 10));
    assert_eq!(browser.raw(&endless).status, 431);
    assert_eq!(browser.get("topics/%ff").status, 400);
    let mut idle: Vec<_> = (0..140).map(|_| browser.connect()).collect();
    let mut kept = BufReader::new(browser.connect());
    for _ in 0..2 {
        let request = b"GET /api/v1/session HTTP/1.1\r\nHost: localhost\r\n\r\n";
        kept.get_mut().write_all(request).expect("it is open");
        assert_eq!(Reply::read(&mut kept).ok()["login_required"], false);
    }
    assert_eq!(idle[0].read(&mut [0]).expect("the end"), 0);
}

#[test]
fn connections_to_the_console_leave_descriptors_for_the_journals() {
    const ALLOWED: u64 = 128;
    let scratch = Scratch::new("console");
    let mut command = serve(&scratch.path("data"), &[&SMALL[..], &ANY_PORT].concat());
    system::limit(&mut command, libc::RLIMIT_NOFILE, ALLOWED);
    let broker = Broker::start_command(&scratch.path("data"), command);
    let node = Node { broker, scratch };
    let browser = node.browser();

    let _idle: Vec<_> = (0..ALLOWED).map(|_| browser.connect()).collect();
    browser.get("session").ok();

    let used = system::open_descriptors(node.broker.pid()) as u64;
    assert!(used < ALLOWED * 3 / 4, "{used} of {ALLOWED}");
}

#[test]
fn lists_health_checks_and_a_stop_do_not_wait_for_the_workers_of_records() {
    let node = Node::open(&[&ANY_PORT[..], &["--metrics", "127.0.0.1:0"]].concat());
    let browser = node.browser();
    let metrics = super::Browser::at(&node.summary("metrics").expect("it has metrics"));
    node.broker.connect().create_topic("orders", 1);
    // The server sends "100 Continue" once a request has a worker, which then waits for the body.
    let occupy = |_| {
        let mut stream = BufReader::new(browser.connect());
        let request = format!(
            "POST /api/v1/topics/orders/records HTTP/1.1\r\nHost: localhost\r\n{JSON}\
             Expect: 100-continue\r\nContent-Length: 9\r\n\r\n"
        );
        (stream.get_mut().write_all(request.as_bytes())).expect("it is open");
        assert_eq!(Reply::read(&mut stream).status, 100);
        stream.into_inner()
    };
    let held: Vec<_> = (0..6).map(occupy).collect();

    browser.get("topics").ok();
    browser.get("topics/orders").ok();
    assert_eq!(metrics.send("GET /readyz", "", "").status, 200);

    for stream in &held {
        stream.set_nonblocking(true).expect("a socket");
        assert!(stream.peek(&mut [0]).is_err(), "it has timed out before");
    }
    assert_eq!(node.broker.stop().0, Some(0));
}

#[test]
fn a_read_only_console_previews_a_reset_and_changes_nothing() {
    let node = Node::open(&[&ANY_PORT[..], &["--console-read-only"]].concat());
    let (browser, mut client) = (node.browser(), node.broker.connect());
    client.create_topic("orders", 1);
    client.produce("orders", 0, Some(batch_of(&[b"one"])));

    for (method, route, body) in changes() {
        let reply = browser.change(method, route, &body);
        assert_eq!(reply.error(), (403, "read_only"), "{method} {route}");
    }
    let mut reset = json!({"name": "billing", "topic": "orders", "to": "latest"});
    assert_eq!(
        browser.post("group/reset", &reset).ok()["rows"][0]["new"],
        "1"
    );
    reset["execute"] = json!("true");
    assert_eq!(browser.post("group/reset", &reset).status, 400);

    assert_eq!(browser.get("session").ok()["read_only"], true);
    assert_eq!(node.command("group list"), json!([]));
    assert_eq!(client.read_all("orders", 0).len(), 1);
}
