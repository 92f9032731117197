//! Which of the bootstrap servers a command uses.

use std::io::{self, Read};
use std::net::TcpStream;

use super::*;

#[test]
fn the_first_reachable_bootstrap_server_is_used() {
    let scratch = Scratch::new("commands-several");
    let (broker, address) = start(&scratch);

    run_ok(
        &format!("{}, {address}", unused_address()),
        "topic create t",
        "",
    );
    let alone = run(
        &format!("{},{}", unused_address(), unused_address()),
        "topic list",
        "",
    );

    assert_eq!(run_ok(&address, "topic list", ""), "t\n");
    assert_eq!(alone.code, TRY_AGAIN, "{alone:?}");
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn the_status_comes_from_another_bootstrap_server_if_the_first_only_greets() {
    let scratch = Scratch::new("commands-greets");
    let (broker, address) = start(&scratch);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let sick = listener.local_addr().expect("an address");
    let mut upstream = TcpStream::connect(&address).expect("it listens");
    let greeter = std::thread::spawn(move || {
        let relay_frame = |from: &mut TcpStream, to: &mut TcpStream| {
            let mut length = [0; 4];
            from.read_exact(&mut length)?;
            to.write_all(&length)?;
            io::copy(&mut from.take(u32::from_be_bytes(length).into()), to)
        };
        let (mut client, _) = listener.accept()?;
        relay_frame(&mut client, &mut upstream)?;
        relay_frame(&mut upstream, &mut client)?;
        io::copy(&mut client, &mut io::sink())
    });

    run_ok(&format!("{sick},{address}"), "cluster status", "");

    let unanswered = greeter.join().expect("no panic").expect("it has greeted");
    assert!(unanswered > 0);
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn the_bootstrap_server_can_be_set_in_the_environment() {
    let scratch = Scratch::new("commands-named");
    let (broker, address) = start(&scratch);
    let run = |args: &[&str], named: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.args(args).env("THALWEG_BOOTSTRAP_SERVER", named);
        command.output().expect("spawn failed").status.code()
    };

    let named = run(&["topic", "create", "t"], &address);
    let before = ["--bootstrap-server", &address, "topic", "describe", "t"];
    let flag_first = run(&before, &unused_address());

    assert_eq!((named, flag_first), (Some(0), Some(0)));
    assert_eq!(run(&["topic", "list"], &unused_address()), TRY_AGAIN);
    assert_eq!(run(&["topic", "list"], " ,"), USAGE);
    assert_eq!(broker.stop().0, Some(0));
}
