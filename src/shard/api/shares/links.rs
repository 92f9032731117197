//! Questions to the coordinators of share groups, wherever they are. A group has one coordinator,
//! which is asked through the links between nodes if another leads its partition of
//! `__share_group_state`: members may ask any node, and so may leaders of partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};

use crate::base::{NodeId, Seldom, ShardId};
use crate::shard::api::calls::Call;
use crate::shard::api::transactions::relay::with_token;
use crate::shard::connection::peer_frames::First;
use crate::shard::machine::Shard;
use crate::shard::message::{Message, Place, ShareMessage};
use crate::shard::timers::Token;
use crate::shares::{Answer, Ask, SHARES_TOPIC, ShareError, ask};

/// The first bytes of the frames: a question, and its answer.
const ASK: u8 = First::Ask as u8;
const ANSWER: u8 = First::Answer as u8;
/// A batch of dead letters, answered the same. Nodes know it that know configurations of groups.
pub(super) const LETTERS: u8 = First::DeadLetters as u8;
/// Where partitions end. Nodes know it from `ENDS_LEVEL` on.
pub(super) const ENDS: u8 = First::Ends as u8;

/// Questions between this shard and those of its number on other nodes.
#[derive(Debug, Default)]
pub struct ShareLinks {
    /// Those that other nodes answer, and the answer if the link is lost.
    sent: BTreeMap<(Token, Place), (NodeId, Answer)>,
    /// Those that are answered here, and the token under which the other node knows them.
    asked: BTreeMap<Token, (NodeId, Token)>,
    /// Shard 0: those of `sent` that are another shard's, and that shard's token.
    relayed: BTreeMap<Token, (ShardId, Token)>,
    /// Dead letters that are being appended here.
    pub(super) letters: BTreeSet<Token>,
    /// When the log last said that a group's dead letters are given up.
    pub(super) complaints: BTreeMap<Arc<str>, Seldom>,
}

impl ShareLinks {
    pub fn are_meant(frame: &[u8]) -> bool {
        matches!(frame.first(), Some(&(ASK..=ENDS)))
    }
}

impl Shard {
    /// Asks the coordinator of a group. `share_answered` gets the answer.
    pub(in crate::shard) fn seek_share_group(&mut self, token: Token, place: Place, ask: Ask) {
        let group = ask.group().map_or("", |group| group);
        let Some(home) = self.place_of(SHARES_TOPIC, group) else {
            // The first share group makes the topic. Who only asks for one need not wait for that.
            let is_known = self.metadata.known().is_some();
            let error = match is_known && matches!(ask, Ask::Describe { .. }) {
                true => ShareError::GroupNotFound,
                false => ShareError::NotAvailable,
            };
            return self.share_answered(token, place, ask.refused(error));
        };
        if self.metadata.is_led_here(home) {
            let target = (home.shard, home.partition);
            return self.ask_share_coordinator((token, place), target, ask);
        }
        let known = self.metadata.known();
        let leader = known.and_then(|known| known.leader_of(home));
        let refusal = ask.refused(ShareError::NotAvailable);
        let leader = leader.map(|(leader, _)| leader);
        let frame = encode(ASK, token, place, &ask);
        self.send_of_shares(leader, (token, place), frame, refusal);
    }

    /// Sends a question to another node. `refusal` is the answer if it can not be had.
    pub(super) fn send_of_shares(
        &mut self,
        to: Option<NodeId>,
        (token, place): (Token, Place),
        frame: Option<Bytes>,
        refusal: Answer,
    ) {
        let request = to.zip(frame);
        if let Some((to, frame)) = request.clone().filter(|(to, _)| self.needs_relay(*to)) {
            let message = ShareMessage::Relay {
                token,
                place,
                to,
                frame,
                refusal: Box::new(refusal),
            };
            return self.turn.tell(ShardId::ZERO, Message::Share(message));
        }
        let now = self.turn.now.ticks;
        let sent = request.and_then(|(to, frame)| {
            let nodes = self.nodes.as_mut()?;
            nodes.peers.contact(to)?.link?;
            nodes.peers.send_to(to, vec![frame], now);
            Some(to)
        });
        match sent {
            Some(leader) => {
                let links = &mut self.requests.share_links;
                links.sent.insert((token, place), (leader, refusal));
            }
            None => self.share_answered(token, place, refusal),
        }
    }

    /// Shard 0: sends the request of another shard to a node that lacks that shard.
    pub(in crate::shard) fn relay_of_shares(
        &mut self,
        (from, asked, place): (ShardId, Token, Place),
        to: NodeId,
        frame: &[u8],
        refusal: Answer,
    ) {
        let token = self.turn.next_token();
        let links = &mut self.requests.share_links;
        links.relayed.insert(token, (from, asked));
        let frame = with_token(frame, token);
        self.send_of_shares(Some(to), (token, place), Some(frame), refusal);
    }

    pub(super) fn ask_share_coordinator(
        &mut self,
        (token, place): (Token, Place),
        (shard, partition): (ShardId, u32),
        ask: Ask,
    ) {
        if self.metadata.is_leaderless(shard) {
            let answer = ask.refused(ShareError::NotAvailable);
            return self.share_answered(token, place, answer);
        }
        let message = ShareMessage::Ask {
            token,
            place,
            partition,
            ask: Box::new(ask),
        };
        self.turn.tell(shard, Message::Share(message));
    }

    /// A coordinator has answered a request, a leader of partitions, or another node.
    pub(in crate::shard) fn share_answered(&mut self, token: Token, place: Place, answer: Answer) {
        if let Some(Call::ShareGroup(_)) = self.requests.calls.get_mut(token) {
            return self.share_group_answered(token, place, answer);
        }
        if let Some((shard, token)) = self.requests.share_links.relayed.remove(&token) {
            let message = ShareMessage::Answer {
                token,
                place,
                answer: Box::new(answer),
            };
            return self.turn.tell(shard, Message::Share(message));
        }
        if let Some((node, asked)) = self.requests.share_links.asked.remove(&token) {
            if let Some(nodes) = &mut self.nodes
                && let Some(frame) = encode(ANSWER, asked, place, &answer)
            {
                let now = self.turn.now.ticks;
                nodes.peers.send_to(node, vec![frame], now);
            }
            return;
        }
        let (owner, turn) = (&self.owner, &mut self.turn);
        self.lending.answered(token, answer, owner, turn);
    }

    /// Another node asks, or answers. False: no sound node says that.
    pub(in crate::shard) fn hear_of_shares(&mut self, from: NodeId, frame: &[u8]) -> bool {
        self.heard_of_shares(from, frame).is_some()
    }

    fn heard_of_shares(&mut self, from: NodeId, mut frame: &[u8]) -> Option<()> {
        let kind = frame.try_get_u8().ok()?;
        let token = Token(frame.try_get_u64().ok()?);
        let place = Place(frame.try_get_u32().ok()?);
        if kind == ANSWER {
            let answer: Answer = serde_json::from_slice(frame).ok()?;
            // Who asked may have given up.
            let links = &mut self.requests.share_links;
            if links.sent.remove(&(token, place)).is_some() {
                self.share_answered(token, place, answer);
            }
            return Some(());
        }
        let own = self.turn.next_token();
        if kind == LETTERS {
            self.requests.share_links.asked.insert(own, (from, token));
            return self.letters_came(own, frame);
        }
        if kind == ENDS {
            let places: Vec<ask::Place> = serde_json::from_slice(frame).ok()?;
            self.requests.share_links.asked.insert(own, (from, token));
            self.ask_for_ends((own, place), &places);
            return Some(());
        }
        let ask: Ask = serde_json::from_slice(frame).ok()?;
        self.requests.share_links.asked.insert(own, (from, token));
        let group = ask.group().map_or("", |group| group);
        let home = self.place_of(SHARES_TOPIC, group);
        match home.filter(|home| self.metadata.is_led_here(*home)) {
            Some(home) => {
                let target = (home.shard, home.partition);
                self.ask_share_coordinator((own, place), target, ask);
            }
            // One of the two does not know yet who leads it.
            None => {
                let answer = ask.refused(ShareError::NotAvailable);
                self.share_answered(own, place, answer);
            }
        }
        Some(())
    }

    /// The link to a node is gone, and answers with it.
    pub(in crate::shard) fn share_link_lost(&mut self, to: NodeId) {
        let links = &mut self.requests.share_links;
        links.asked.retain(|_, (node, _)| *node != to);
        let lost = links.sent.extract_if(.., |_, (node, _)| *node == to);
        let lost: Vec<_> = lost.collect();
        for ((token, place), (_, refusal)) in lost {
            self.share_answered(token, place, refusal);
        }
    }
}

pub(super) fn encode(
    kind: u8,
    token: Token,
    place: Place,
    what: &impl serde::Serialize,
) -> Option<Bytes> {
    let mut frame = vec![kind];
    frame.put_u64(token.0);
    frame.put_u32(place.0);
    serde_json::to_writer(&mut frame, what).ok()?;
    Some(frame.into())
}
