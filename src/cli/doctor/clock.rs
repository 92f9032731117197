//! `doctor --accept-clock`: resumes time-based retention after the wall clock jumped forward.
//!
//! The current time is written to a stopped broker's manifest. The next startup trusts it as if the
//! broker had observed it. The operation is therefore idempotent, and a later jump pauses retention
//! again.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::json;

use super::Doctor;
use crate::Failure;
use crate::arguments::Output;
use thalweg_base::WallMs;
use thalweg_server::data_dir;

/// Records in the manifest that the current wall clock time is correct.
pub fn accept(options: &Doctor) -> Result<u8, Failure> {
    let mut dir = data_dir::hold_all(&options.data_dir)?;
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let since = since.map_err(|_| Failure::failed("the clock is before 1970; set it first"))?;
    let now = WallMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX));
    let mut manifest = dir.manifest.clone();
    manifest.clock_accepted = Some(now);
    dir.rewrite(manifest)?;
    match options.output {
        Output::Text => println!(
            "The clock is accepted as of now ({} ms since 1970). From the next start on \
             retention uses it, and deletes what is older than the topics allow.",
            now.0
        ),
        Output::Json => println!("{}", json!({ "clock_accepted_ms": now.0 })),
    }
    Ok(0)
}
