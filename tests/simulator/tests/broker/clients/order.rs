//! Tests that records in a wrong order are found.

pub use simulator::clients::order::*;
use thalweg_base::Ticks;

#[test]
fn each_kind_of_disorder_is_found() {
    let check = |records: [(u8, char, u64); 2]| {
        let log = (0..).zip(records).map(|(offset, (id, lane, time))| Placed {
            offset,
            id,
            lane: Some(lane),
            created: Ticks(time),
            acknowledged: Some(Ticks(time + 1)),
        });
        Vec::from_iter(violations(log).into_iter().map(|it| it.0))
    };

    assert_eq!(check([(2, 'a', 1), (1, 'b', 0)]), []);
    assert_eq!(check([(1, 'a', 0), (1, 'a', 0)]), [Disorder::Duplicate]);
    assert_eq!(check([(2, 'a', 0), (1, 'a', 0)]), [Disorder::ProducerOrder]);
    assert_eq!(check([(2, 'a', 2), (1, 'b', 0)]), [Disorder::RealTimeOrder]);
}
