//! The timer fires once, never early, and for the latest deadline. Also tests clock queries.

use super::{Rig, Script, Topology, no_client};
use crate::disk::{DiskOp, Ticket};
use crate::event::{Actions, Event};
use crate::machine::Boot;
use thalweg_base::{Now, Span, Ticks};

pub fn run(rig: &mut impl Rig) {
    starts_once_and_wakes_in_time(rig);
    each_deadline_fires_once_and_never_early(rig);
    each_clock_query_gets_one_response(rig);
}

fn each_clock_query_gets_one_response(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let mut answers = 0;
        Script(
            move |now: Now, event, actions: &mut Actions<u64>| match event {
                Event::Started => actions.ask_clock = true,
                Event::Clock { .. } => {
                    answers += 1;
                    actions.ask_clock = answers < 3;
                    actions.wake_at = (answers == 3).then(|| now.ticks + Span::millis(1));
                }
                Event::Wake => {
                    assert_eq!(answers, 3);
                    actions.stopped = Some(0);
                }
                other => panic!("unexpected {other:?}"),
            },
        )
    };

    let code = rig.run(Topology::ONE, make, no_client);

    assert_eq!(code, 0);
}

fn starts_once_and_wakes_in_time(rig: &mut impl Rig) {
    const WAIT: u64 = 20_000_000;
    let make = |_: Boot<'_>| {
        let mut began: Option<Ticks> = None;
        Script(
            move |now: Now, event, actions: &mut Actions<u64>| match event {
                Event::Started => {
                    assert!(began.is_none(), "started twice");
                    began = Some(now.ticks);
                    actions.wake_at = Some(Ticks(now.ticks.0 + 1_000 * WAIT));
                    // The latest deadline replaces the earlier one.
                    actions.wake_at = Some(Ticks(now.ticks.0 + WAIT));
                }
                Event::Wake => {
                    let began = began.expect("started comes first");
                    let waited = now.ticks.since(began).0;
                    assert!(waited >= WAIT, "woken after {waited} ns instead of {WAIT}");
                    assert!(waited < 500 * WAIT, "the older deadline was kept");
                    actions.stopped = Some(0);
                }
                other => panic!("unexpected {other:?}"),
            },
        )
    };

    let code = rig.run(Topology::ONE, make, no_client);

    assert_eq!(code, 0);
}

/// A script that sets and replaces timer deadlines.
struct TimerScript {
    step: u32,
    /// The latest deadline, and when it was set.
    deadline: Option<(Ticks, Ticks)>,
    turns: u64,
}

impl TimerScript {
    fn set_deadline(&mut self, now: Now, after: Span, actions: &mut Actions<u64>) {
        let time = now.ticks + after;
        self.deadline = Some((time, now.ticks));
        actions.wake_at = Some(time);
    }

    /// Triggers another turn with a quick disk operation.
    fn turn(&mut self, actions: &mut Actions<u64>) {
        self.turns += 1;
        let ticket = Ticket(self.turns);
        actions.disk.push(DiskOp::Space { ticket });
    }

    fn started(&mut self, now: Now, actions: &mut Actions<u64>) {
        // A deadline in the past fires immediately.
        let time = Ticks(now.ticks.0 - 1);
        self.deadline = Some((time, now.ticks));
        actions.wake_at = Some(time);
    }

    fn woken(&mut self, now: Now, actions: &mut Actions<u64>) {
        let (time, set_at) = self.deadline.expect("a deadline is set");
        if now.ticks < time {
            // The event was already queued when the deadline was replaced.
            assert_eq!(now.ticks, set_at, "woken before {time:?}");
            return;
        }
        self.deadline = None;
        self.step += 1;
        match self.step {
            1 => self.set_deadline(now, Span::millis(3), actions),
            // A distant deadline, which the next event moves closer.
            2 => {
                self.set_deadline(now, Span::seconds(3_000), actions);
                self.turn(actions);
            }
            // A close deadline, which the next event may postpone.
            3 => {
                self.set_deadline(now, Span::millis(2), actions);
                self.turn(actions);
            }
            // Without a deadline, the timer must not fire.
            _ => self.turn(actions),
        }
    }

    fn turned(&mut self, now: Now, actions: &mut Actions<u64>) {
        match self.step {
            2 => self.set_deadline(now, Span::millis(1), actions),
            3 => self.set_deadline(now, Span::millis(20), actions),
            4..10 => {
                self.step += 1;
                self.turn(actions);
            }
            _ => actions.stopped = Some(0),
        }
    }
}

fn each_deadline_fires_once_and_never_early(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let mut script = TimerScript {
            step: 0,
            deadline: None,
            turns: 0,
        };
        Script(
            move |now: Now, event, actions: &mut Actions<u64>| match event {
                Event::Started => script.started(now, actions),
                Event::Wake => script.woken(now, actions),
                Event::Disk(_) => script.turned(now, actions),
                other => panic!("unexpected {other:?}"),
            },
        )
    };

    let code = rig.run(Topology::ONE, make, no_client);

    assert_eq!(code, 0);
}
