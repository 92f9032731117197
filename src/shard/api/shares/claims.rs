//! An id belongs to one kind of group. Before a share group is made, its id is claimed where
//! consumer groups are coordinated; clients send these requests there, as they do to Kafka.
//!
//! Older versions let a consumer group and a share group have the same id: both go on.

use crate::base::Quoted;
use crate::groups::{self, GroupError, OFFSETS_TOPIC};
use crate::shard::api::calls::Call;
use crate::shard::machine::Shard;
use crate::shard::message::{Message, Place, RequestContext};
use crate::shard::timers::Token;
use crate::shares::{Answer, Ask, SHARES_TOPIC, ShareError};
use crate::wire::messages::*;
use crate::wire::{ErrorCode, StrBytes, reply};

use super::groups::{Claim, Shape, ShareGroupCall};

impl Shard {
    /// Whether an internal topic is there. If not, it is created: the client tries again soon.
    pub(super) fn finds_or_creates(&mut self, topic: &str) -> bool {
        let known = self.metadata.known();
        let is_there = known.is_none_or(|known| known.topic(topic).is_some());
        if !is_there {
            let command = self.internal_topic_creation(topic);
            self.propose_placed(vec![command], Call::Detached);
        }
        is_there
    }

    /// Asks the coordinator of a share group that may be new.
    pub(super) fn ask_of_new_share_group(
        &mut self,
        context: RequestContext,
        shape: Shape,
        ask: Ask,
    ) {
        let Some(group) = ask.group().filter(|group| !group.is_empty()).cloned() else {
            return self.ask_about_shares(context, shape, vec![ask]);
        };
        let are_there = [OFFSETS_TOPIC, SHARES_TOPIC].map(|topic| self.finds_or_creates(topic));
        if are_there.contains(&false) {
            let refused = ask.refused(ShareError::NotAvailable);
            return self.answer_with(context, shape, refused);
        }
        match self.coordinator_of(&group) {
            Ok((shard, partition)) => {
                let shape = Shape::Claim(Box::new(Claim { shape, ask }));
                let token = self.open_share_call(context, shape, 1);
                let message = Message::Group {
                    token,
                    place: Place(0),
                    partition,
                    ask: Box::new(groups::Ask::Claim { group }),
                    topic_ids: Box::default(),
                };
                self.turn.tell(shard, message);
            }
            Err(error) => {
                let refused = ask.refused(share_error(error));
                self.answer_with(context, shape, refused);
            }
        }
    }

    /// The coordinator of consumer groups has answered.
    pub(in crate::shard::api) fn share_id_claimed(&mut self, token: Token, answer: groups::Answer) {
        let Some(Call::ShareGroup(call)) = self.requests.calls.close(token) else {
            return;
        };
        let ShareGroupCall { context, shape, .. } = *call;
        let Shape::Claim(claim) = shape else {
            return;
        };
        let Claim { shape, ask } = *claim;
        match answer {
            groups::Answer::Claimed(Ok(())) => self.ask_about_shares(context, shape, vec![ask]),
            groups::Answer::Claimed(Err(GroupError::OtherKind)) => {
                let group = ask.group().cloned().unwrap_or_else(|| "".into());
                let known = Shape::Known(Box::new(Claim { shape, ask }));
                self.ask_about_shares(context, known, vec![Ask::Describe { group }]);
            }
            groups::Answer::Claimed(Err(error)) => {
                let refused = ask.refused(share_error(error));
                self.answer_with(context, shape, refused);
            }
            _ => {
                let refused = ask.refused(ShareError::NotAvailable);
                self.answer_with(context, shape, refused);
            }
        }
        self.after_brief_call();
    }

    /// A consumer group has the id. A share group that had it already goes on.
    pub(super) fn share_group_known(
        &mut self,
        context: RequestContext,
        claim: Claim,
        answer: Option<Answer>,
    ) {
        let Claim { shape, ask } = claim;
        match answer {
            Some(Answer::Described(Ok(_))) => self.ask_about_shares(context, shape, vec![ask]),
            Some(Answer::Described(Err(ShareError::GroupNotFound))) => {
                let group = ask.group().map_or("", |group| group);
                self.refuse_other_kind(context, &shape, group);
            }
            _ => {
                let refused = ask.refused(ShareError::NotAvailable);
                self.answer_with(context, shape, refused);
            }
        }
    }

    fn refuse_other_kind(&mut self, context: RequestContext, shape: &Shape, group: &str) {
        let code = ErrorCode::GroupIdNotFound.code();
        let message = format!("Group {} is not a share group.", Quoted(group));
        let message = Some(StrBytes::from_string(message));
        let frame = match shape {
            Shape::Beat(_) => {
                let response = ShareGroupHeartbeatResponse::default();
                let response = response.with_error_code(code).with_error_message(message);
                reply::encode(context.to, &response)
            }
            _ => {
                let response = AlterShareGroupOffsetsResponse::default();
                let response = response.with_error_code(code).with_error_message(message);
                reply::encode(context.to, &response)
            }
        };
        self.send_reply(context, frame.map(|frame| vec![frame]));
    }

    fn answer_with(&mut self, context: RequestContext, shape: Shape, answer: Answer) {
        let call = ShareGroupCall {
            context,
            shape,
            answers: vec![Some(answer)],
            missing: 0,
        };
        self.answer_about_shares(call);
    }
}

/// What a member of a share group hears of it.
fn share_error(error: GroupError) -> ShareError {
    match error {
        GroupError::NotCoordinator => ShareError::NotCoordinator,
        GroupError::Loading => ShareError::Loading,
        GroupError::GroupFull => ShareError::GroupIsFull,
        _ => ShareError::NotAvailable,
    }
}
