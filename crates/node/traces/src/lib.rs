//! OTLP tracing from a service change to its running tasks. The leader emits spans for the change
//! and for each task, and every node emits spans for the state transitions of its tasks. See `span`
//! for the span definitions.
#![forbid(unsafe_code)]

mod span;
mod transport;

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use swarm_agent::LocalState;
use swarm_manager::Manager;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio::time::sleep;

use self::transport::Transport;

/// Path of the traces endpoint, relative to the collector address.
const TRACES_PATH: &str = "v1/traces";
/// Maximum number of queued spans, enough for a few hundred tasks. Further spans are dropped.
const MAX_QUEUED_SPANS: usize = 4096;
/// Maximum number of spans per export request.
const MAX_BATCH_SIZE: usize = 512;
/// Delay between export requests, used to batch spans.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Error for a collector to which spans cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Client(#[from] swarm_http_client::Error),
    #[error(transparent)]
    Exporter(#[from] ExporterBuildError),
}

/// Handle to the span queue. Has no effect if tracing is disabled. Clones share the queue.
#[derive(Clone)]
pub struct Traces(Option<mpsc::Sender<SpanData>>);

impl Traces {
    /// Starts exporting spans to the URL `collector`, if specified. The exporter runs until all
    /// clones are dropped.
    pub fn open(collector: Option<&str>, host_name: String) -> Result<Self, OpenError> {
        let Some(collector) = collector else { return Ok(Self(None)) };

        let mut exporter = SpanExporter::builder()
            .with_http()
            .with_endpoint(format!("{}/{TRACES_PATH}", collector.trim_end_matches('/')))
            .with_http_client(Transport::new(collector)?)
            .build()?;

        let attributes = [
            KeyValue::new("service.name", "swarmd"),
            KeyValue::new("service.version", swarm_api::cluster::version::binary()),
            KeyValue::new("host.name", host_name),
        ];
        exporter.set_resource(&Resource::builder_empty().with_attributes(attributes).build());

        let (sender, spans) = mpsc::channel(MAX_QUEUED_SPANS);
        tokio::spawn(export_spans(exporter, spans));
        Ok(Self(Some(sender)))
    }

    /// Emits spans for this node's task state transitions until the agent stops.
    pub fn trace_tasks(&self, local_state: &LocalState) {
        let Some(spans) = self.0.clone() else { return };
        let mut changes = local_state.subscribe_changes();

        tokio::spawn(async move {
            loop {
                match changes.recv().await {
                    Ok(change) => enqueue(&spans, span::from_status_change(&change)),
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                }
            }
        });
    }

    /// Emits spans for service changes and new tasks while `manager` is the leader, until it stops.
    pub fn trace_cluster(&self, manager: &Manager) {
        let Some(spans) = self.0.clone() else { return };
        let manager = manager.clone();

        tokio::spawn(async move {
            manager
                .watch_leader_commits(|commit| {
                    for change in &commit.changes {
                        enqueue(&spans, span::from_store_change(change));
                    }
                })
                .await;
        });
    }
}

fn enqueue(spans: &mpsc::Sender<SpanData>, span: Option<SpanData>) {
    if let Some(span) = span {
        // Drop the span instead of blocking on the collector.
        let _ = spans.try_send(span);
    }
}

async fn export_spans(exporter: SpanExporter, mut spans: mpsc::Receiver<SpanData>) {
    let mut is_failing = false;
    loop {
        let mut batch = Vec::new();
        if spans.recv_many(&mut batch, MAX_BATCH_SIZE).await == 0 {
            return;
        }

        let result = exporter.export(batch).await;
        if let Err(error) = &result
            && !is_failing
        {
            tracing::warn!(%error, "failed to export traces; dropping spans");
        }
        is_failing = result.is_err();

        sleep(EXPORT_INTERVAL).await;
    }
}
