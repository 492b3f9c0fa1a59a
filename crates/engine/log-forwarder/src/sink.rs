//! Combines the encoder and the transport for a receiver.

use std::sync::Arc;
use std::time::Duration;

use swarm_engine::LogLine;
use swarm_spec::log_driver::destination::{Address, Destination};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::error::DeliveryError;
use crate::export::Exporter;
use crate::http::Endpoint;
use crate::origin::Origin;
use crate::protocol::{Encoder, fluentd, gelf, journald, loki, otlp, syslog};
use crate::socket::Socket;

/// Time after which a connection without acknowledgments is considered to work.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// A receiver of a container's log.
#[derive(Clone)]
pub enum Target {
    /// The receiver of the container's log driver.
    Driver(Destination),
    /// The cluster's OTLP collector.
    Export(Arc<Exporter>),
}

enum Route {
    Socket(Address),
    Http(Endpoint),
}

impl Target {
    /// Performs blocking I/O.
    fn prepare(self, origin: &Origin) -> Result<(Box<dyn Encoder>, Route), DeliveryError> {
        Ok(match self {
            Self::Driver(Destination::Syslog { address, facility, format }) => {
                let is_tls = matches!(address, Address::Tls(..));
                let encoder = syslog::Syslog::new(origin, facility, format, is_tls);
                (Box::new(encoder), Route::Socket(address))
            }
            Self::Driver(Destination::Journald) => {
                let address = Address::Unixgram(journald::SOCKET.into());
                (Box::new(journald::Journald::new(origin)), Route::Socket(address))
            }
            Self::Driver(Destination::Fluentd { address, sub_second_precision, request_ack }) => {
                let encoder = fluentd::Fluentd::new(origin, sub_second_precision, request_ack);
                (Box::new(encoder), Route::Socket(address))
            }
            Self::Driver(Destination::Gelf { address, compression, level }) => {
                let compression = matches!(address, Address::Udp(..)).then_some(compression);
                (Box::new(gelf::Gelf::new(origin, compression, level)), Route::Socket(address))
            }
            Self::Driver(Destination::Loki(settings)) => {
                (Box::new(loki::Loki::new(origin)), Route::Http(Endpoint::loki(&settings)?))
            }
            Self::Export(exporter) => {
                let encoder = otlp::Otlp::new(origin, &exporter.node_id);
                (Box::new(encoder), Route::Http(exporter.endpoint()?))
            }
        })
    }
}

enum Transport {
    Socket(Socket),
    Http(Endpoint),
}

/// An open connection to a receiver.
pub struct Sink {
    encoder: Box<dyn Encoder>,
    transport: Transport,
    opened_at: Instant,
    /// Whether the receiver confirmed the last batch.
    is_confirmed: bool,
}

impl Sink {
    pub async fn open(target: Target, origin: Arc<Origin>) -> Result<Self, DeliveryError> {
        let (encoder, route) = spawn_blocking(move || target.prepare(&origin)).await??;
        let transport = match route {
            Route::Socket(address) => Transport::Socket(Socket::connect(&address).await?),
            Route::Http(endpoint) => Transport::Http(endpoint),
        };
        Ok(Self { encoder, transport, opened_at: Instant::now(), is_confirmed: false })
    }

    /// Sends `lines`. The sink is consumed unless this succeeds, because part of a message may have
    /// been written.
    pub async fn send(mut self, lines: Vec<LogLine>) -> Result<Self, DeliveryError> {
        let encoded =
            spawn_blocking(move || self.encoder.encode(&lines).map(|payload| (self, payload)));
        let (mut sink, payload) = encoded.await??;

        sink.is_confirmed = match &mut sink.transport {
            Transport::Http(endpoint) => {
                endpoint.post(payload.data).await?;
                true
            }
            Transport::Socket(socket) => {
                socket.send(&payload).await?;
                payload.acknowledgment.is_some() || matches!(socket, Socket::Unixgram(_))
            }
        };
        Ok(sink)
    }

    /// Returns whether the receiver confirmed the last batch.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Returns whether there is evidence that the receiver accepts logs.
    pub fn is_healthy(&self) -> bool {
        self.is_confirmed || self.opened_at.elapsed() >= SETTLE_TIME
    }

    /// Waits until the connection is closed or fails.
    pub async fn failure(&mut self) -> DeliveryError {
        match &mut self.transport {
            Transport::Socket(socket) => socket.failure().await,
            Transport::Http(_) => std::future::pending().await,
        }
    }

    /// Closes the connection. Fails if the receiver is known not to have read everything.
    pub async fn close(mut self) -> Result<(), DeliveryError> {
        match &mut self.transport {
            Transport::Socket(socket) if !self.is_confirmed => socket.close().await,
            _ => Ok(()),
        }
    }
}
