//! Clients that ignore the protocols, and logs with missing, reordered and inconsistent records:
//! none of them reaches an assertion.

use super::super::consumer::classic_codec::write_assignment;
use super::super::records::{Change, GroupRecord, Record};
use super::super::streams::member::TaskSet;
use super::*;

const WALKS: u64 = 600;
const STEPS_PER_WALK: u64 = 250;

/// Bypasses `World::act`, whose checks expect an intact log.
struct Walk {
    world: World,
    random: Random,
    out: Effects,
    /// The member ids and epochs in the responses so far.
    members: Vec<(MemberId, i32)>,
}

impl Walk {
    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.random.below(all.len() as u64) as usize].clone()
    }

    fn numbers(&mut self) -> Vec<i32> {
        (0..3).filter(|_| self.random.one_in(3)).collect()
    }

    /// Returns a request of the classic (0), consumer (1) or streams (2) protocol, or for offsets.
    fn request(&mut self, protocol: u64) -> GroupRequest {
        let recent = Vec::from_iter(self.members.iter().rev().take(5).cloned());
        let (id, epoch) = self.pick(&recent);
        let instance = self.pick(&[None, None, None, Some("one"), Some("two")]);
        let epoch = self.pick(&[epoch, epoch, epoch, epoch, epoch - 1, 0, 0, -1, -2]);
        let (name, owned) = match epoch {
            0 => (self.pick(&["a", "b", "c", &id]), Vec::new()),
            _ => (&*id, self.numbers()),
        };
        match (protocol, self.random.below(12)) {
            (_, 0) => self.commit(&id, epoch),
            (_, 1) => self.pick(&[
                GroupRequest::Delete { group: "g".into() },
                GroupRequest::Describe { group: "g".into() },
                GroupRequest::DeleteOffsets {
                    group: "g".into(),
                    places: vec![("t".into(), 0)],
                },
                GroupRequest::Fetch {
                    group: "g".into(),
                    member: Some((id, epoch)),
                    places: None,
                },
            ]),
            (0, 2..7) => join(self.pick(&["", &id, &id]), instance, &["range"]),
            (0, 7..10) => {
                let assignment = write_assignment(1, &vec![("t".into(), owned)]);
                let all = recent.into_iter().map(|(id, _)| (id, assignment.clone()));
                sync(&id, epoch, all.collect())
            }
            (0, 10) => GroupRequest::Heartbeat(member_ref(&id, instance, epoch)),
            (0, _) => leave(self.pick(&["", &id]), instance),
            (1, _) => GroupRequest::Beat(Box::new(ConsumerHeartbeat {
                instance: instance.map(Arc::from),
                pattern: self.random.one_in(40).then(|| "counts".into()),
                assignor: self.pick(&[None, Some("range".into()), Some("uniform".into())]),
                ..consumer::heartbeat(name, epoch, &owned)
            })),
            _ => {
                let tasks = owned.iter().map(|number| ("0".into(), number % 2));
                let (active, standby) = tasks.partition(|_| self.random.one_in(2));
                let mut request = match epoch {
                    0 => streams::joining(name),
                    _ => streams::heartbeat(name, epoch, &TaskSet { active, standby }),
                };
                request.instance = instance.map(Arc::from);
                request.process = self.pick(&[None, None, Some("p".into()), Some("q".into())]);
                GroupRequest::StreamsBeat(Box::new(request))
            }
        }
    }

    fn commit(&mut self, member: &str, epoch: i32) -> GroupRequest {
        let mut request = commit(member, epoch, "t", self.random.below(100) as i64);
        if let GroupRequest::Commit(commit) = &mut request {
            let producer = self.pick(&[None, Some(1), Some(2)]);
            commit.held_by = producer.map(|producer| TxnProducer {
                producer,
                epoch: 0,
                id: "tx".into(),
                joins: false,
            });
        }
        request
    }

    fn step(&mut self, protocol: u64) {
        let request = self.request(protocol);
        let (world, random, out) = (&mut self.world, &mut self.random, &mut self.out);
        match random.below(40) {
            0 => self.reload(),
            1 => world
                .groups
                .complete_txn(PARTITION, 1 + random.below(2) as i64, random.one_in(2)),
            2..6 => {
                let ms_max = if random.one_in(6) { 70_000 } else { 5_000 };
                world.set_time(world.now.ticks + Span::millis(random.below(ms_max)));
                world.groups.wake(world.now, out);
            }
            6..18 => {
                for write in std::mem::take(&mut out.writes) {
                    let mut result = Err(GroupError::NotAvailable);
                    if !random.one_in(10) {
                        world.log.extend(write.records);
                        result = Ok(());
                    }
                    world.groups.written(write.id, result, world.now, out);
                }
            }
            _ => {
                world.next += 1;
                let caller = Caller {
                    shard: Default::default(),
                    token: world.next,
                    part: 0,
                };
                world
                    .groups
                    .handle(caller, PARTITION, request, world.now, out);
            }
        }
        for (_, response) in self.out.answers.drain(..) {
            self.members.push(match response {
                GroupResponse::Joined(it) if !it.member.is_empty() => (it.member, it.generation),
                GroupResponse::Beaten(Ok(it)) => (it.member, it.epoch),
                GroupResponse::StreamsBeaten(Ok(it)) => (it.member, it.epoch),
                _ => continue,
            });
        }
    }

    /// Loads a damaged copy of the log. The writes in flight complete afterwards.
    fn reload(&mut self) {
        let (world, random, out) = (&mut self.world, &mut self.random, &mut self.out);
        world.groups.close(PARTITION, world.now, out);
        world.groups.open(PARTITION);
        world.log.retain(|_| !random.one_in(8));
        if random.one_in(4) {
            let moved = random.below(world.log.len() as u64 + 1);
            world.log.rotate_left(moved as usize);
        }
        for record in &world.log {
            let value = inconsistent(record).filter(|_| random.one_in(2));
            let value = value.or(record.value.clone());
            let producer = random.one_in(4).then_some(1);
            world
                .groups
                .replay(PARTITION, &record.key, value, producer, world.now);
        }
        world.groups.loaded(PARTITION, &|_| true, world.now, out);
    }
}

/// Gives a classic group an unknown leader, and all its members the same instance id.
fn inconsistent(record: &Record) -> Option<Bytes> {
    let Change::Group { value, .. } = Change::decode(&record.key, record.value.clone())? else {
        return None;
    };
    let mut group = GroupRecord::decode(&value?)?;
    group.leader = Some("nobody".into());
    for member in &mut group.members {
        member.instance = Some("one".into());
    }
    Some(group.encode())
}

#[test]
fn no_request_and_no_stored_log_reaches_an_assertion() {
    let mut random = Random::for_fuzz("groups with any input");
    let mut has_exempted = false;
    for number in 0..WALKS {
        let mut walk = Walk {
            world: streams::ready(1),
            random: random.fork(number),
            out: Effects::default(),
            members: vec![("a".into(), 0)],
        };
        for _ in 0..STEPS_PER_WALK {
            let is_other = walk.random.one_in(2 + number % 20);
            let shift = if is_other { walk.random.below(3) } else { 0 };
            walk.step((number + shift) % 3);

            let groups = &walk.world.groups;
            for group in groups.groups.values() {
                assert_eq!(group.violation(&groups.timers), None, "{group:#?}");
                has_exempted |= group.has_inherited_violation;
            }
        }
    }
    assert!(has_exempted, "no inconsistent group was loaded");
}
