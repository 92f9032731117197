//! The flush ledger: checks that every acknowledgement is preceded by its own flush.
//!
//! The data is on a dedicated loop device, so all its flushes are the broker's. With one request in
//! flight, a flush must complete between each request and its response. Comparing only totals would
//! let unrelated flushes hide early acknowledgements.

use std::fs;

use thalweg_base::random::Random;

use crate::broker::Recipe;
use crate::campaign::Failure;
use crate::load::Writer;
use crate::power::PowerRig;

const TOPIC: &str = "flushes";
/// The index of the completed-flushes field in /sys/block/*/stat.
const FLUSHES: usize = 15;

/// Sends `batches` batches one at a time, checks for a flush after each, and returns a summary.
pub fn run(
    rig: &mut PowerRig,
    recipe: &Recipe,
    batches: u64,
    seed: u64,
) -> Result<String, Failure> {
    let dir = rig.power_on().map_err(Failure::Setup)?.join("broker");
    let mut broker = recipe.start(&dir, 2).map_err(Failure::Setup)?;
    let mut connection = broker.wait_ready(TOPIC, 1).map_err(Failure::Setup)?;
    let mut writer = Writer::new(0, 0, false, Random::with_seed(seed));
    let before = flushes(rig)?;
    for batch in 1..=batches {
        let known = flushes(rig)?;
        let sent = writer.send_one(&mut connection);
        sent.map_err(|e| Failure::Broker(format!("batch {batch}: {e}")))?;
        if flushes(rig)? <= known {
            return Err(Failure::Violation(format!(
                "batch {batch} was acknowledged, and nothing flushed since it was sent"
            )));
        }
    }
    let flushed = flushes(rig)? - before;
    broker.stop().map_err(Failure::Broker)?;
    rig.take_down().map_err(Failure::Setup)?;
    Ok(format!(
        "{batches} batches acknowledged one after the other, {flushed} flushes"
    ))
}

fn setup_error(what: impl ToString) -> Failure {
    Failure::Setup(what.to_string())
}

/// Returns the number of flushes that the rig's device has completed.
pub(crate) fn flushes(rig: &PowerRig) -> Result<u64, Failure> {
    let device = rig.device().ok_or("no loop device").map_err(setup_error)?;
    let stat = format!("/sys/block/{device}/stat");
    let text = fs::read_to_string(&stat).map_err(|e| setup_error(format!("{stat}: {e}")))?;
    let number = text.split_whitespace().nth(FLUSHES);
    let number = number.and_then(|number| number.parse().ok());
    number.ok_or_else(|| setup_error(format!("{stat}: no count of flushes")))
}
