//! The mirror's `Network`, with the console's client id and a deadline for all calls together.

use std::time::Instant;

use thalweg_base::Ticks;
use thalweg_client::MirrorDriver;
use thalweg_mirror::network::{Call, CallError, CallId, Reply};
use thalweg_mirror::{Network, Notice, Side};

pub(super) struct ConsoleNetwork {
    pub driver: MirrorDriver,
    pub client_id: &'static str,
    /// The time from which every call fails. `Timing` bounds each request, but not their number.
    pub deadline: Instant,
}

impl Network for ConsoleNetwork {
    fn client_id(&self) -> &'static str {
        self.client_id
    }

    fn take(&self, call: CallId) -> Option<Result<Reply, CallError>> {
        if Instant::now() < self.deadline {
            return self.driver.take(call);
        }
        self.driver.cancel(call);
        let why = "reading the mirror's state took too long".to_owned();
        Some(Err(CallError::Connection(why)))
    }

    fn bootstrap(&self, side: Side) -> Vec<String> {
        self.driver.bootstrap(side)
    }

    fn start(&self, call: Call) -> CallId {
        self.driver.start(call)
    }

    fn cancel(&self, call: CallId) {
        self.driver.cancel(call);
    }

    fn now(&self) -> Ticks {
        self.driver.now()
    }

    fn wall_ms(&self) -> i64 {
        self.driver.wall_ms()
    }

    fn wake_at(&self, time: Ticks) {
        self.driver.wake_at(time);
    }

    fn is_stopping(&self) -> bool {
        self.driver.is_stopping()
    }

    fn notify(&self, notice: Notice) {
        self.driver.notify(notice);
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use super::*;
    use thalweg_base::Span;
    use thalweg_client::Connector;
    use thalweg_mirror::Timing;

    #[test]
    fn a_broker_that_never_responds_is_given_up_at_the_deadline() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let net = ConsoleNetwork {
            driver: MirrorDriver::new().with_cluster(
                Side::Target,
                Connector::plaintext(),
                &address,
            ),
            client_id: "test",
            deadline: Instant::now() + Duration::from_millis(50),
        };
        let timing = Timing {
            command: Span(0),
            ..Timing::default()
        };

        let result = net.driver.block_on(thalweg_mirror::status(&net, &timing));

        assert!(result.unwrap_err().message.ends_with("took too long"));
    }
}
