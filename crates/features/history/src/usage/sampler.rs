//! Samples the usage and traffic that the nodes and their proxies have reported to the leader.

use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::Service;
use swarm_api::ingress::latency;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_dispatcher::traffic::{TrafficCounts, TrafficRecords};
use swarm_dispatcher::usage::UsageRecords;
use swarm_docker_types::history::current_version;
use swarm_manager::feature::Term;
use swarm_raft_store::{Change, Store, View};
use tokio::time::Instant;

use super::SAMPLE_INTERVAL;
use super::frame::{Column, Frame, Values};
use crate::failures::Restarts;
use crate::store::HistoryStore;

const LATENCY_QUANTILE: f64 = 0.95;

/// The leader's controller for usage.
pub(crate) struct Sampler {
    history: HistoryStore,
    store: Store,
    clock: Clock,
    usage: UsageRecords,
    traffic: TrafficRecords,
    restarts: Restarts,
    sampled_at: Mutex<Instant>,
}

impl Sampler {
    pub fn new(history: HistoryStore, term: &Term, restarts: Restarts) -> Self {
        // Discard the counts that a previous sampler has left, as after a step of the clock.
        let traffic = term.dispatcher.traffic();
        traffic.take_counts();

        Self {
            history,
            store: term.store.clone(),
            clock: term.clock.clone(),
            usage: term.dispatcher.usage(),
            traffic,
            restarts,
            sampled_at: Mutex::new(Instant::now()),
        }
    }

    /// Returns the frame for the time since the previous call, and resets the counters.
    fn sample(&self) -> Frame {
        // A run can be late, so the rates are based on the measured interval.
        let elapsed = std::mem::replace(&mut *self.sampled_at.lock(), Instant::now()).elapsed();
        let traffic = self.traffic.take_counts();
        let restarts = self.restarts.take();
        let totals = self.usage.service_usage();
        let task_memory = self.usage.max_task_memory();

        let mut frame = Frame::default();
        for (id, usage) in self.usage.node_usage() {
            let mut values = Values::default();
            values.set_usage(&usage);
            frame.insert(id.as_str(), values);
        }

        // A service in a crash loop has no usage, but its restarts and errors matter.
        for service in self.store.view().all::<Service>() {
            let mut values = spec_values(service);
            values.set(Column::Restarts, restarts.get(&service.id).copied().unwrap_or(0) as f32);

            if let Some(usage) = totals.get(service.id()) {
                values.set_usage(usage);
            }
            if let Some(bytes) = task_memory.get(service.id()) {
                values.set(Column::TaskMemory, *bytes as f32);
            }

            // Without a route, the columns are absent instead of zero.
            if service.is_routed() {
                let counts = traffic.get(service.id()).copied().unwrap_or_default();
                set_traffic(&mut values, &counts, elapsed);
            }
            frame.insert(&service.id, values);
        }
        frame
    }
}

fn spec_values(service: &Service) -> Values {
    let mut values = Values::default();
    values.set(Column::Version, current_version(service) as f32);

    let limits = service.task_spec().and_then(|task| task.resources.as_ref()?.limits.as_ref());
    if let Some(limits) = limits.filter(|limits| limits.memory_bytes > 0) {
        values.set(Column::TaskMemoryLimit, limits.memory_bytes as f32);
    }
    values
}

fn set_traffic(values: &mut Values, counts: &TrafficCounts, elapsed: Duration) {
    values.set(Column::Requests, counts.requests as f32 / elapsed.as_secs_f32());
    values.set(Column::Errors, counts.errors as f32 / elapsed.as_secs_f32());
    if let Some(latency) = latency::fine::quantile(&counts.latency_buckets, LATENCY_QUANTILE) {
        values.set(Column::Latency, latency.as_secs_f32());
    }
}

impl Controller for Sampler {
    type Input = ();
    const NAME: &'static str = "history-usage";

    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    fn first_delay(&self, _: &str) -> Duration {
        SAMPLE_INTERVAL
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let frame = self.sample();
        let now = self.clock.now();
        let write = self.history.write(move |writer| super::insert(writer, now, &frame));
        write.await.map_err(JobError::failed)?;
        Ok(Next::after(SAMPLE_INTERVAL))
    }
}
