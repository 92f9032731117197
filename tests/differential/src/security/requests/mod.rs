//! Random requests of every API that authorization applies to.
//!
//! A request that is allowed either changes nothing, or is followed by requests of the super user
//! that compare its effect and restore the fixture.

mod cluster;
mod groups;
mod shares;
mod topics;
mod transactions;

use super::case::Generator;

pub fn generators() -> Vec<&'static Generator> {
    let all = [
        topics::GENERATORS,
        groups::GENERATORS,
        shares::GENERATORS,
        transactions::GENERATORS,
        cluster::GENERATORS,
    ];
    all.into_iter().flatten().collect()
}
