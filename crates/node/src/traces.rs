//! Traces by OTLP, from the change of a service to its running tasks: the leader tells of the change and of each task, and every
//! node of the steps that its tasks take. What each of them tells is in [`span`].

mod span;

use std::time::Duration;

use anyhow::{Context, Result};
use opentelemetry::KeyValue;
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use swarm_agent::LocalState;
use swarm_manager::Manager;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::args::Args;

/// Where collectors take traces, below the address that is given.
const TRACES_PATH: &str = "v1/traces";
/// Spans that wait for the collector: those of some hundred tasks. More are lost.
const MAX_QUEUED_SPANS: usize = 4096;
/// Spans that are sent together.
const MAX_BATCH_SIZE: usize = 512;
/// What comes within this time is sent together.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A collector answers within this time.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Takes spans, or nothing if nobody wants them. Clones share it.
#[derive(Clone)]
pub struct Traces(Option<mpsc::Sender<SpanData>>);

impl Traces {
    /// Sends spans to where the command line says, as long as there is a clone of this.
    pub fn open(args: &Args) -> Result<Self> {
        let Some(collector) = &args.otlp else { return Ok(Self(None)) };
        let exporter = SpanExporter::builder()
            .with_http()
            .with_endpoint(format!("{}/{TRACES_PATH}", collector.trim_end_matches('/')))
            .with_timeout(EXPORT_TIMEOUT)
            .build();
        let mut exporter = exporter.with_context(|| format!("--otlp {collector}"))?;
        let attributes = [
            KeyValue::new("service.name", "swarmd"),
            KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
            KeyValue::new("host.name", args.node_name()),
        ];
        exporter.set_resource(&Resource::builder_empty().with_attributes(attributes).build());
        let (sender, spans) = mpsc::channel(MAX_QUEUED_SPANS);
        tokio::spawn(export(exporter, spans));
        Ok(Self(Some(sender)))
    }

    /// Tells of all that the tasks of this node do, until its agent has ended.
    pub fn trace_tasks(&self, local_state: &LocalState) {
        let Some(spans) = self.0.clone() else { return };
        let mut changes = local_state.changes();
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

    /// Tells of changes of services and of new tasks while `manager` leads, until it has ended.
    pub fn trace_cluster(&self, manager: &Manager) {
        let Some(spans) = self.0.clone() else { return };
        let manager = manager.clone();
        tokio::spawn(async move {
            let on_change = |change: &_| enqueue(&spans, span::from_change(change));
            manager.watch_leader_commits(|commit| commit.changes.iter().for_each(on_change)).await;
        });
    }
}

fn enqueue(spans: &mpsc::Sender<SpanData>, span: Option<SpanData>) {
    if let Some(span) = span {
        // Nobody waits for a collector.
        let _ = spans.try_send(span);
    }
}

async fn export(exporter: SpanExporter, mut spans: mpsc::Receiver<SpanData>) {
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
            tracing::warn!(%error, "traces are lost: the collector does not take them");
        }
        is_failing = result.is_err();
        sleep(EXPORT_INTERVAL).await;
    }
}
