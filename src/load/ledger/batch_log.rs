//! A compact list of one stream's batches. A keyed producer sends about as many batches as records,
//! so an hour's run has hundreds of millions. Each takes about three bytes here.

use thalweg_base::varint;

/// The marker of a batch that is stored in full, because it does not closely follow the last one.
const IN_FULL: u32 = 0;

/// A batch's place in its stream and in its partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredBatch {
    /// The position of the first record in the stream.
    pub first: u64,
    pub count: u64,
    /// The offset of the first record.
    pub offset: i64,
}

#[derive(Clone, Debug, Default)]
pub struct BatchLog {
    /// For each batch, `IN_FULL`, or its count and the distance from the last batch's offset.
    varints: Vec<u8>,
    in_full: Vec<StoredBatch>,
    last: StoredBatch,
}

impl StoredBatch {
    /// Returns the position after the last record.
    pub fn end(self) -> u64 {
        self.first.saturating_add(self.count)
    }
}

impl BatchLog {
    pub fn push(&mut self, batch: StoredBatch) {
        let distance = u32::try_from(batch.offset.saturating_sub(self.last.offset));
        match (u32::try_from(batch.count), distance) {
            (Ok(count @ 1..), Ok(distance)) if batch.first == self.last.end() => {
                varint::put(&mut self.varints, count);
                varint::put(&mut self.varints, distance);
            }
            _ => {
                varint::put(&mut self.varints, IN_FULL);
                self.in_full.push(batch);
            }
        }
        self.last = batch;
    }

    pub fn iter(&self) -> impl Iterator<Item = StoredBatch> {
        let mut rest = self.varints.as_slice();
        let mut in_full = self.in_full.iter();
        let mut last = StoredBatch::default();
        std::iter::from_fn(move || {
            last = match varint::take(&mut rest)? {
                IN_FULL => *in_full.next()?,
                count => StoredBatch {
                    first: last.end(),
                    count: count.into(),
                    offset: last.offset + i64::from(varint::take(&mut rest)?),
                },
            };
            Some(last)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_come_back_as_they_were_pushed_whether_or_not_they_are_consecutive() {
        let batches = [
            (0, 3, 1 << 40),
            (3, 1, 5),
            (4, 200, 9),
            (204, 0, 300),
            (204, 2, 300),
            (7, 2, -1),
        ];
        let batches = batches.map(|(first, count, offset)| StoredBatch {
            first,
            count,
            offset,
        });
        let mut log = BatchLog::default();

        batches.iter().for_each(|it| log.push(*it));

        assert_eq!(Vec::from_iter(log.iter()), batches);
        assert_eq!(log.in_full.len(), 4);
    }
}
