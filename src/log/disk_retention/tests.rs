use super::*;
use crate::disk_plan::{Cutoff, DiskStep};
use crate::test_world::{P, Q, World};
use crate::{DiskSurvey, RetentionTime};
use thalweg_wire::batch::{BatchBuilder, check_produced};

const MIN_MS: i64 = 600_000;
const MIN_AGE: Span = Span::seconds(600);
/// A limit by which no record expires, although the timestamps begin at 0.
const RETAINED: [(&str, &str); 1] = [("retention.ms", "2000000000000")];

/// Appends batches of 2 KB to a partition, whose timestamps count up from 0.
fn fill(world: &mut World, stream: StreamId, batches: i64) {
    for time in 0..batches {
        let batch = BatchBuilder::new().value(time, &[0; 2_000]).build();
        let batch = check_produced(&batch).expect("valid");
        world.append_to(stream, &batch).expect("appended");
        if time % 20 == 19 {
            world.flush();
        }
    }
}

/// Returns two partitions of which each has a single part in a sealed segment, as after a copy.
fn copied() -> World {
    let mut world = World::with(&RETAINED);
    [P, Q].into_iter().for_each(|it| fill(&mut world, it, 40));
    world.journal.end_segment().expect("a segment is prepared");
    world.flush();
    world
}

fn time_of(world: &World) -> RetentionTime {
    RetentionTime {
        at: world.now.wall,
        held_back_ms: 0,
        ticks: world.now.ticks,
    }
}

fn wait(world: &mut World, span: Span) {
    world.now.ticks = world.now.ticks + span;
}

/// Requests a log start offset of `P`, and returns the one that it then has.
fn request(world: &mut World, start: i64, min_ms: i64) -> i64 {
    let time = time_of(world);
    let (partitions, journal) = (&mut world.partitions, &mut world.journal);
    partitions.set_disk_minimum_age(journal, min_ms, time.ticks);
    partitions.request_space(P, Offset(start));
    partitions.retain(journal, time, 0).expect("it runs");
    world.flush();
    world.facts(P).log_start.0
}

fn restart(world: &mut World) {
    world.crash();
    [P, Q]
        .into_iter()
        .for_each(|it| world.create(it, &RETAINED));
}

/// Surveys the partitions, and returns the requests for the records up to a timestamp.
fn requests(world: &mut World, survey: &mut DiskSurvey, cutoff: Cutoff) -> Vec<(StreamId, i64)> {
    let (time, moved, deleted) = (time_of(world), cutoff, Some(cutoff));
    survey.advance(&world.partitions, &mut world.journal, time);
    survey.begin_step(DiskStep { moved, deleted });
    let requests = survey.next_requests(&world.partitions, &world.journal, time);
    requests.into_iter().map(|it| (it.0, it.1.0)).collect()
}

fn until(whole: i64, last: i64, (taken, of): (u64, u64)) -> Cutoff {
    let (whole, last) = (WallMs(whole), WallMs(last));
    Cutoff {
        whole,
        last,
        taken,
        of,
    }
}

#[test]
fn a_request_deletes_once_and_only_after_the_minimum_age() {
    let mut world = copied();
    assert_eq!(request(&mut world, 10, MIN_MS), 0);

    wait(&mut world, MIN_AGE);

    assert_eq!(request(&mut world, 0, MIN_MS), 0, "the request has ended");
    assert_eq!(
        [10, 10, 5].map(|it| request(&mut world, it, MIN_MS)),
        [10; 3]
    );
    assert_eq!(request(&mut world, 1_000, MIN_MS), 40);
    assert_eq!(world.partitions.disk_limits.deleted_records, 40);
    assert_eq!(world.facts(Q).log_start, Offset(0));
}

#[test]
fn a_restart_does_not_end_the_minimum_age() {
    let mut world = copied();
    // Recovery would not find an empty segment, and would take the one before it for the open one.
    fill(&mut world, Q, 20);

    restart(&mut world);

    assert_eq!(request(&mut world, 10, MIN_MS), 0);
    wait(&mut world, MIN_AGE);
    assert_eq!(request(&mut world, 10, MIN_MS), 10);
}

#[test]
fn a_restart_does_not_forget_which_records_are_old_enough() {
    let mut world = copied();
    wait(&mut world, MIN_AGE);
    request(&mut world, 0, MIN_MS);

    restart(&mut world);

    assert_eq!(request(&mut world, 10, 2 * MIN_MS), 0, "the age is raised");
    assert_eq!(request(&mut world, 10, MIN_MS), 10);
}

#[test]
fn a_part_with_a_whole_history_is_taken_from_its_front() {
    let (mut world, mut survey) = (copied(), DiskSurvey::default());

    let by_time = requests(&mut world, &mut survey, until(9, 9, (0, 0)));
    let by_share = requests(&mut world, &mut survey, until(-1, 39, (1, 8)));

    assert_eq!(by_time, [(P, 10), (Q, 10)]);
    assert_eq!(by_share, [(P, 5), (Q, 5)]);
}

#[test]
fn a_partition_whose_leader_refuses_leaves_the_survey_and_gets_a_request_for_one_record() {
    let (mut world, mut survey) = (copied(), DiskSurvey::default());
    let surveyed = |it: &DiskSurvey| it.ages().unwrap().untiered.by_time.values().sum::<u64>();
    requests(&mut world, &mut survey, until(9, 9, (0, 0)));
    let both = surveyed(&survey);

    world.trim_of(Q, Some(10)).expect("it is trimmed");
    wait(&mut world, Span::seconds(3));

    let later = requests(&mut world, &mut survey, until(39, 39, (0, 0)));
    assert_eq!(later, [(P, 1), (Q, 40)]);
    assert!(surveyed(&survey) < both / 2);
    world.trim_of(P, Some(1)).expect("it is trimmed");
    let again = requests(&mut world, &mut survey, until(39, 39, (0, 0)));
    assert_eq!(again, [(P, 40), (Q, 40)]);
}
