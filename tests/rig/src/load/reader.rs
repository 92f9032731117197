//! A consumer that tails the writers. Records it saw before a crash must still exist afterwards.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use super::value::ValueId;
use crate::kafka::{Connection, Error};

/// The partition, offset and value id of a consumed record.
pub type Observed = (usize, i64, ValueId);

pub struct Reader {
    /// The next offset to fetch in each partition.
    next: Vec<i64>,
    observed: Vec<Observed>,
}

impl Reader {
    pub fn from(next: Vec<i64>) -> Self {
        Self {
            next,
            observed: Vec::new(),
        }
    }

    /// Reads until the connection breaks or `stop` is set. An error means that the broker
    /// misbehaved.
    pub fn run(
        mut self,
        address: SocketAddr,
        topic: &str,
        stop: &AtomicBool,
    ) -> Result<Vec<Observed>, String> {
        match self.follow(address, topic, stop) {
            Ok(()) | Err(Error::Broken(_)) => Ok(self.observed),
            Err(Error::Code(code)) if Error::is_indeterminate(code) => Ok(self.observed),
            Err(error) => Err(format!("the consumer: {error}")),
        }
    }

    fn follow(&mut self, address: SocketAddr, topic: &str, stop: &AtomicBool) -> Result<(), Error> {
        let mut connection = Connection::open(address, topic)?;
        while !stop.load(Ordering::Relaxed) {
            for partition in 0..self.next.len() {
                let next = &mut self.next[partition];
                for record in connection.fetch(partition as i32, *next)?.records {
                    let id = ValueId::of(&record.key, &record.value);
                    let id = id.filter(|_| record.offset == *next).ok_or_else(|| {
                        let found = record.offset;
                        Error::BadResponse(format!(
                            "partition {partition}, {next} asked, {found} found"
                        ))
                    })?;
                    self.observed.push((partition, *next, id));
                    *next += 1;
                }
            }
        }
        Ok(())
    }
}
