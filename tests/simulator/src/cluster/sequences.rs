//! Sends several batches at once, as Java's idempotent producer does.

use super::planted::code_of;
use super::{ClientSocket, Cluster, Reply};
use crate::broker::text;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::{ApiVersionsRequest, ProduceRequest};

/// Builds the ApiVersions request with which the Java client opens a connection.
pub fn java_versions() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name(text("apache-kafka-java"))
        .with_client_software_version(text("4.4.0"))
}

impl Cluster {
    pub fn connect_as_java(&mut self, node: usize) -> ClientSocket {
        let end = (node, self.net.world(node).connect().expect("it listens"));
        let sent = self.send_on(end, &java_versions(), 3);
        self.until("the node answers", |cluster| {
            matches!(
                cluster.reply::<ApiVersionsRequest>(sent),
                Reply::Received(_)
            )
        });
        end
    }

    /// Sends all requests on one connection before it reads a response. Returns the error codes.
    pub fn pipeline<const N: usize>(
        &mut self,
        node: usize,
        requests: [ProduceRequest; N],
    ) -> [ErrorCode; N] {
        let end = (node, self.net.world(node).connect().expect("it listens"));
        self.pipeline_on(end, requests)
    }

    pub fn pipeline_on<const N: usize>(
        &mut self,
        end: ClientSocket,
        requests: [ProduceRequest; N],
    ) -> [ErrorCode; N] {
        let sent = requests.map(|request| self.send_on(end, &request, 9));
        sent.map(|sent| {
            let mut code = None;
            self.until("the node answers", |cluster| {
                if let Reply::Received(response) = cluster.reply::<ProduceRequest>(sent) {
                    code = Some(code_of(&response));
                }
                code.is_some()
            });
            code.expect("it has answered")
        })
    }
}
