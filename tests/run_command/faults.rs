//! `thalweg fault` inside the command of a run.

use serde_json::Value;

use super::*;

/// A run whose command executes each line that the test sends.
struct Shell {
    runs: Runs,
    child: Child,
    lines: Box<dyn Iterator<Item = String>>,
    /// What `run` itself has printed so far.
    reports: Vec<String>,
}

impl Shell {
    fn start(flags: &str) -> Self {
        let runs = Runs::new();
        let script = r#"while read -r line; do eval "$line"; echo "exit $?"; done"#;
        let (child, lines) = runs.start(flags, script);
        Self {
            runs,
            child,
            lines: Box::new(lines),
            reports: Vec::new(),
        }
    }

    /// Returns the exit code and the output of a command line.
    fn call(&mut self, command: &str) -> (u8, String) {
        writeln!(self.child.stdin.as_ref().expect("piped"), "{command}").expect("it reads");
        let mut output = String::new();
        for line in &mut self.lines {
            match line.strip_prefix("exit ") {
                Some(code) => return (code.parse().expect("a code"), output),
                None if line.starts_with("thalweg run: ") => self.reports.push(line),
                None => output += &format!("{line}\n"),
            }
        }
        panic!("the run has ended: {output}{:#?}", self.reports);
    }

    fn must(&mut self, command: &str) -> String {
        let (code, output) = self.call(command);
        assert_eq!(code, 0, "{command}: {output}{:#?}", self.reports);
        output
    }

    /// Injects a fault at the leader of `t-0`, and returns the JSON that describes it.
    fn fault(&mut self, words: &str) -> Value {
        let output = self.must(&format!(
            "$THALWEG fault {words} --leader-of t:0 --output json"
        ));
        serde_json::from_str(output.lines().last().expect("a line")).expect("JSON")
    }

    /// Returns the id and the state, such as T for stopped, of the process that `fault` was for.
    fn process(&self, fault: &Value) -> Option<(u32, char)> {
        let address = format!(
            "--listen\0{}\0",
            fault["address"].as_str().expect("an address")
        );
        let mut processes = self.runs.processes().into_iter();
        let (pid, _) = processes.find(|it| it.1.contains(&address))?;
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        Some((pid, stat.rsplit_once(") ")?.1.chars().next()?))
    }

    fn is_paused(&self, fault: &Value) -> bool {
        self.process(fault).expect("it runs").1 == 'T'
    }

    /// Ends the run, and returns all that it has reported.
    fn end(mut self) -> Vec<String> {
        drop(self.child.stdin.take());
        self.reports.extend(self.lines);
        assert_eq!(await_code(&mut self.child), Some(0), "{:#?}", self.reports);
        self.runs.assert_nothing_is_left();
        self.reports
    }
}

#[test]
fn each_fault_is_in_effect_when_the_command_returns_and_ends_the_one_before() {
    for nodes in [1, 3] {
        let mut shell = Shell::start(&format!("--nodes {nodes} --topic t:1"));
        shell.must("echo kept | $THALWEG produce t");
        let topic = shell.must("$THALWEG topic describe t --output json");

        let killed = shell.fault("kill --for 1h");
        assert_eq!(shell.process(&killed), None);
        let leader = format!("\"leader\":{}", killed["broker_id"]);
        assert!(topic.contains(&leader), "{killed} {topic}");

        let paused = shell.fault("pause --for 1h");
        assert!(shell.is_paused(&paused));
        assert!(shell.process(&killed).is_some());

        let slow = shell.fault("slow --for 1h");
        for state in [true, false, true, false] {
            wait_for("a change", || {
                (shell.is_paused(&slow) == state).then_some(())
            });
        }

        let before = shell.runs.processes();
        let restarted = shell.fault("restart");
        let (pid, _) = shell.process(&restarted).expect("it runs again");
        assert!(before.iter().all(|it| it.0 != pid));
        let read = shell.must(&format!(
            "$THALWEG consume t --from-beginning --until-end --bootstrap-server {}",
            restarted["address"]
        ));
        assert!(read.contains("kept"), "{read}");
        let count = shell.end().pop().expect("a line");
        assert_eq!(count, "thalweg run: 4 faults were injected");
    }
}

#[test]
fn a_fault_after_a_restart_waits_until_the_preferred_replica_leads_again() {
    let mut shell = Shell::start("--nodes 3 --topic t:1");

    let restarted = shell.fault("restart");
    let slow = shell.fault("slow --for 50ms");

    assert_eq!(slow["broker_id"], restarted["broker_id"]);
    shell.end();
}

#[test]
fn parallel_requests_do_not_end_each_others_faults() {
    let mut shell = Shell::start("--topic t:1");
    let fault = "$THALWEG fault pause --leader-of t:0 --for 1s";

    shell.must(&format!("{fault} & {fault}; wait"));

    let seconds_at = |action: &str| -> f64 {
        let line = shell.reports.iter().find(|it| it.contains(action));
        let word = line.and_then(|it| it.split(' ').nth(2));
        word.expect("it is reported").parse().expect("seconds")
    };
    let lasted = seconds_at("resumed") - seconds_at("paused");
    assert!(lasted > 0.85, "{:?}", shell.reports);
    shell.end();
}

#[test]
fn a_fault_ends_by_itself_after_its_duration() {
    let mut shell = Shell::start("--topic t:1");
    for (fault, state, end) in [
        ("kill", "is down for 50ms", "started node 1"),
        ("pause", "is paused for 50ms", "resumed node 1"),
        ("slow", "is slow for 50ms", "resumed node 1"),
    ] {
        shell.reports.clear();

        let output = shell.must(&format!(
            "$THALWEG fault {fault} --leader-of t:0 --for 50ms"
        ));

        let expected = format!("Node 1, the leader of t-0, {state}.\n");
        assert!(output.ends_with(&expected), "{output}");
        shell.must("until $THALWEG topic list; do sleep 0.05; done");
        if !shell.reports.iter().any(|it| it.ends_with(end)) {
            read_until(&mut shell.lines, end);
        }
    }
    assert_eq!(shell.fault("pause")["duration_ms"], 5_000);
    shell.end();
}

#[test]
fn a_request_ends_a_timed_fault_and_both_are_counted() {
    let mut shell = Shell::start("--topic t:1 --fault slow --every 300ms");
    read_until(&mut shell.lines, "slowed node 1");

    let killed = shell.fault("kill --for 1h");

    assert_eq!(shell.process(&killed), None);
    let reports = shell.end();
    let timed = 1 + reports.iter().filter(|it| it.contains("slowed")).count();
    let [.., resumed, killed, count] = &reports[..] else {
        panic!("{reports:#?}");
    };
    assert!(
        resumed.contains("resumed") && killed.contains("killed"),
        "{reports:#?}"
    );
    assert_eq!(
        *count,
        format!("thalweg run: {} faults were injected", timed + 1)
    );
}

#[test]
fn a_slow_leader_is_demoted_only_if_that_is_turned_on() {
    for (flags, finding) in [
        ("", "not demoted, because auto.demote.enable is false"),
        ("--override auto.demote.enable=true", "and is demoted"),
    ] {
        let mut shell = Shell::start(&format!("--nodes 3 --topic t:1 {flags}"));

        shell.fault("slow --for 1h");

        wait_for(finding, || {
            let (_, status) = shell.call("echo x | $THALWEG produce t; $THALWEG cluster status");
            status.contains(finding).then_some(())
        });
        shell.end();
    }
}

#[test]
fn a_wrong_request_is_refused_and_injects_nothing() {
    let mut shell = Shell::start("--topic t:2");
    for (words, code, cause) in [
        ("kill --leader-of other:0", 1, "there is no topic other"),
        (
            "kill --leader-of t:2",
            1,
            "t has no partition 2; its last is 1",
        ),
        ("kill --leader-of t", 2, "orders:0"),
        ("kill --leader-of t:-1", 2, "orders:0"),
        ("kill", 2, "--leader-of"),
        ("pause --leader-of t:0 --for 0s", 2, "above zero"),
        ("restart --leader-of t:0 --for 1s", 2, "use kill"),
    ] {
        let (actual, output) = shell.call(&format!("$THALWEG fault {words}"));

        assert!(
            actual == code && output.contains(cause),
            "{words}: {actual}, {output}"
        );
    }
    assert!(!shell.must("$THALWEG topic list").contains("other"));
    assert_eq!(shell.end(), Vec::<String>::new());
}

#[test]
fn outside_its_run_a_fault_is_refused() {
    let mut shell = Shell::start("--topic t:1");
    let fault = "$THALWEG fault kill --leader-of t:0";
    let ended = Runs::new().run("", "echo $THALWEG_RUN_DIR");

    // The addresses of the brokers are still in the environment.
    let unset = shell.call(&format!("env -u THALWEG_RUN_DIR {fault}"));
    let stale = shell.call(&format!(
        "THALWEG_RUN_DIR={} {fault}",
        text(&ended.stdout).trim()
    ));

    assert!(unset.0 == 2 && unset.1.contains("only inside"), "{unset:?}");
    assert!(stale.0 == 1 && stale.1.contains("has ended"), "{stale:?}");
    assert_eq!(shell.end(), Vec::<String>::new());
}
