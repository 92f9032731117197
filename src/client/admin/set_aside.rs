//! Lists, reads and deletes the copies that a node has set aside. See `thalweg_wire::set_aside`.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::topics::delete_records_request;
use crate::consumer::whole_batches;
use crate::retry::RetryPolicy;
use crate::{Client, Failure, requests, shown};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchHeader;
use thalweg_wire::codes::SET_ASIDE;
use thalweg_wire::messages::{DescribeLogDirsRequest, FetchRequest};
use thalweg_wire::set_aside::{ListedCopy, Listing, ListingCursor, encode_tag};

/// The bytes of one fetch, whose records a restore produces together.
const FETCH_BYTES: i32 = 256 << 10;

impl Client {
    /// Returns all pages of the listing of the client's node as one, or `None` if the node runs a
    /// release that sets no records aside.
    pub fn list_set_aside(&mut self) -> Result<Option<Listing>, Failure> {
        let (mut all, mut next) = (Listing::default(), Some(ListingCursor::default()));
        while let Some(cursor) = next {
            let request = DescribeLogDirsRequest::default()
                .with_topics(Some(Vec::new()))
                .with_unknown_tagged_field(SET_ASIDE, encode_tag(&cursor));
            let (_, reply) = self.call(&request)?;
            self.check(reply.error_code, None, "the node's log directories")?;
            let Some(tag) = reply.unknown_tagged_fields.get(&SET_ASIDE) else {
                return Ok(None);
            };
            let page: Listing = serde_json::from_slice(tag)
                .map_err(|_| Failure::failed("its list of copies cannot be read"))?;
            all.copies.extend(page.copies);
            all.has_former_replicas |= page.has_former_replicas;
            next = page.next;
        }
        Ok(Some(all))
    }

    /// Passes all batches of a copy to `each`, in order. Returns the damaged offsets.
    pub fn read_set_aside(
        &mut self,
        copy: &ListedCopy,
        mut each: impl FnMut(&[(BatchHeader, Bytes)]) -> Result<(), Failure>,
    ) -> Result<BTreeSet<i64>, Failure> {
        let (mut next, mut damaged) = (copy.start_offset, BTreeSet::new());
        let mut retry = RetryPolicy::new(self.connector().retry_timeout);
        while next < copy.end_offset {
            let (_, reply) = self.call(&fetch_request(copy, next))?;
            self.check(reply.error_code, None, &shown(&copy.topic))?;
            let data = reply.responses.iter().flat_map(|it| &it.partitions).next();
            let data = data.ok_or_else(|| Failure::failed("the node's response lacks the copy"))?;
            if data.error_code == ErrorCode::OffsetNotAvailable.code() {
                let why = "the node sends no records; check consumer_byte_rate and its memory";
                retry.wait(Failure::try_again(why))?;
                continue;
            }
            retry.reset();
            if data.error_code == ErrorCode::CorruptMessage.code() {
                damaged.insert(next);
            } else {
                self.check(data.error_code, None, &shown(&copy.topic))?;
            }
            let batches = Vec::from_iter(whole_batches(data));
            each(&batches)?;
            // A response is empty at an offset that is damaged, or that compaction has removed.
            next = 1 + batches
                .last()
                .map_or(next, |it| it.0.last_offset().max(next));
        }
        Ok(damaged)
    }

    pub fn delete_set_aside(&mut self, copy: &ListedCopy) -> Result<(), Failure> {
        // A broker that ignored the tagged field would delete nothing below offset 0.
        let mut request = delete_records_request(&copy.topic, &[copy.partition as i32], |_| 0);
        let tags = &mut request.topics[0].partitions[0].unknown_tagged_fields;
        tags.insert(SET_ASIDE, encode_tag(&copy.address));
        let (_, reply) = self.call(&request)?;
        let mut results = reply.topics.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|it| self.check(it.error_code, None, &shown(&copy.topic)))
    }
}

fn fetch_request(copy: &ListedCopy, from: i64) -> FetchRequest {
    let position = [(copy.partition as i32, from)];
    let mut request = requests::fetch(&copy.topic, copy.topic_id, position, FETCH_BYTES);
    let tags = &mut request.topics[0].partitions[0].unknown_tagged_fields;
    tags.insert(SET_ASIDE, encode_tag(&copy.address));
    request.with_max_bytes(FETCH_BYTES)
}
