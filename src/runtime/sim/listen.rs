//! Simulated listeners that are bound and closed at run time.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::world::{Due, START, World};
use crate::event::{Bind, BindRefusal, Bound, ListenerId};
use crate::machine::Machine;
use thalweg_base::Span;

/// The first simulated ephemeral port.
const FREE_PORTS: u16 = 30_000;
/// Maximum simulated delay of name resolution.
const BIND_WAIT_MAX: Span = Span::millis(5);

impl<M: Machine> World<M> {
    pub(super) fn bind(&mut self, slot: usize, requests: &[Bind]) {
        let outcome = self.bind_all(requests);
        let time = self.now + Span(self.latency_rng.below(BIND_WAIT_MAX.0));
        self.schedule(time, Due::Bound(slot, outcome));
    }

    fn bind_all(&mut self, requests: &[Bind]) -> Bound {
        let mut bound = Vec::new();
        for request in requests {
            let host = request.host.parse();
            let host: IpAddr = host.unwrap_or(Ipv4Addr::LOCALHOST.into());
            let port = match request.port {
                0 => FREE_PORTS + request.listener.0 as u16,
                port => port,
            };
            if self.is_taken(port) {
                let words = format!("cannot listen on {host}:{port}: something listens there");
                let listener = request.listener;
                return Err(BindRefusal { listener, words });
            }
            bound.push((request.listener, vec![SocketAddr::new(host, port)]));
        }
        self.bound.extend(bound.iter().cloned());
        Ok(bound.into_iter().map(|(_, at)| at).collect())
    }

    fn is_taken(&self, port: u16) -> bool {
        let slots = || self.slots.iter();
        let is_start = port == START.port() && slots().any(|slot| !slot.start_is_shut);
        let opened = slots().flat_map(|slot| &slot.open);
        let mut opened = opened.filter_map(|id| self.bound.get(id)).flatten();
        is_start || self.taken_ports.contains(&port) || opened.any(|at| at.port() == port)
    }

    pub(super) fn open_and_shut(&mut self, slot: usize, open: &[ListenerId], shut: &[ListenerId]) {
        for listener in open {
            assert!(
                self.bound.contains_key(listener),
                "{listener:?} is not bound"
            );
            self.slots[slot].open.insert(*listener);
        }
        for listener in shut {
            self.slots[slot].start_is_shut |= *listener == ListenerId(0);
            self.slots[slot].open.remove(listener);
            if !self.slots.iter().any(|slot| slot.open.contains(listener)) {
                self.bound.remove(listener);
            }
        }
    }
}
