//! A simulated client connection that matches responses to requests in order.

use std::collections::VecDeque;

use bytes::Bytes;
use kafka_protocol::protocol::Request;
use thalweg_base::{Span, Ticks};
use thalweg_runtime::sim::SocketId;
use thalweg_wire::client;

use super::history::History;
use simulator::broker::boot::World;
use simulator::clients::take_frame;

/// A request that awaits its reply.
#[derive(Debug)]
pub struct Call<T> {
    id: i32,
    deadline: Ticks,
    pub version: i16,
    pub what: T,
}

#[derive(Debug)]
pub struct Connection<T> {
    name: String,
    pub socket: Option<SocketId>,
    inbox: Vec<u8>,
    next_id: i32,
    pub in_flight: VecDeque<Call<T>>,
    /// The number of connections opened so far.
    pub connections: u64,
    pub timeout: Span,
    /// The time of the connect or of the last received bytes.
    last_received: Ticks,
    /// Whether an injected fault may have delayed or lost responses on this connection.
    pub disturbed: bool,
}

impl<T> Connection<T> {
    pub fn new(name: String) -> Self {
        Self {
            name,
            socket: None,
            inbox: Vec::new(),
            next_id: 0,
            in_flight: VecDeque::new(),
            connections: 0,
            timeout: Span::seconds(8),
            last_received: Ticks(0),
            disturbed: false,
        }
    }

    /// Connects if necessary, and returns whether the client is connected.
    pub fn connect(&mut self, world: &mut World) -> bool {
        if self.socket.is_none() {
            self.socket = world.connect();
            self.connections += u64::from(self.socket.is_some());
            (self.last_received, self.disturbed) = (world.now(), false);
        }
        self.socket.is_some()
    }

    pub fn call<R: Request>(
        &mut self,
        world: &mut World,
        history: &mut History,
        request: &R,
        version: i16,
        what: T,
    ) {
        self.post(world, history, request, version);
        self.in_flight.push_back(Call {
            id: self.next_id,
            deadline: world.now() + self.timeout,
            version,
            what,
        });
    }

    /// Sends a request without expecting a response.
    pub fn post<R: Request>(
        &mut self,
        world: &mut World,
        history: &mut History,
        request: &R,
        version: i16,
    ) {
        let socket = self.socket.expect("connected");
        self.next_id += 1;
        let frame = client::encode(request, version, self.next_id, &self.name)
            .unwrap_or_else(|error| panic!("version {version} of key {}: {error:?}", R::KEY));
        history.operations += 1;
        world.send(socket, frame);
    }

    /// Returns the completely received responses with their requests, in order.
    pub fn replies(&mut self, world: &mut World, history: &mut History) -> Vec<(Call<T>, Bytes)> {
        let Some(socket) = self.socket else {
            return Vec::new();
        };
        let bytes = world.take(socket);
        if !bytes.is_empty() {
            self.last_received = world.now();
        }
        self.inbox.extend_from_slice(&bytes);
        let mut replies = Vec::new();
        while let Some(frame) = take_frame(&mut self.inbox) {
            let id = client::correlation_id(&frame);
            match self.in_flight.pop_front() {
                Some(call) if Some(call.id) == id => replies.push((call, frame)),
                other => {
                    let wanted = other.map(|call| call.id);
                    history.violate(format!(
                        "{}: a reply to {id:?} where {wanted:?} was due",
                        self.name
                    ));
                    break;
                }
            }
        }
        replies
    }

    /// Excuses a lack of responses until `time`.
    pub fn wait_until(&mut self, time: Ticks) {
        self.last_received = self.last_received.max(time);
    }

    /// Returns whether the oldest request has timed out. If the connection was undisturbed and
    /// silent for the whole timeout, also reports a lost response as a violation.
    pub fn is_overdue(&self, now: Ticks, history: &mut History) -> bool {
        let Some(call) = self.in_flight.front().filter(|call| call.deadline < now) else {
            return false;
        };
        if !self.disturbed && self.last_received + self.timeout < now {
            history.violate(format!(
                "{}: no reply to {} on a connection that nothing has disturbed",
                self.name, call.id
            ));
        }
        true
    }

    /// Returns whether `socket` is this connection, is undisturbed, and has requests in flight.
    pub fn expects_response(&self, socket: SocketId) -> bool {
        self.socket == Some(socket) && !self.disturbed && !self.in_flight.is_empty()
    }

    /// Closes the connection and returns the in-flight requests, whose outcome is unknown.
    pub fn close(&mut self, world: &mut World) -> Vec<T> {
        if let Some(socket) = self.socket.take() {
            world.reset(socket);
        }
        self.inbox.clear();
        self.in_flight.drain(..).map(|call| call.what).collect()
    }
}
