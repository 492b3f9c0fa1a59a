//! Starts followers for the containers of a node, and implements the engine's interface to log
//! drivers.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures::FutureExt;
use parking_lot::Mutex;
use swarm_api::{LogDriver, LogExport};
use swarm_engine::{
    ContainerAction, ContainerEvent, ContainerSpec, ContainerState, Engine, LogDrivers, Owner,
    Phase,
};
use swarm_spec::log_driver::destination::Delivery;
use tokio::runtime::Handle;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::defaults::DefaultDriver;
use crate::export::Export;
use crate::follower::Follower;
use crate::options;
use crate::origin::{Origin, destination};
use crate::sink::Target;
use crate::source::{LogPhase, Source};
use crate::stats::{DriverStats, Stats};

/// Subdirectory with the undelivered logs of removed containers.
const RETAINED_DIR: &str = "removed";
/// Limits for the logs of removed containers. Beyond them, the oldest are dropped.
const MAX_RETAINED_BYTES: u64 = 512 << 20;
const MAX_RETAINED_LOGS: usize = 1000;
/// The limit in percent of the disk, which is lower on a small one.
const MAX_RETAINED_PERCENT: u64 = 5;
/// Name of the cluster's export in metrics.
const EXPORT_NAME: &str = "otlp";
/// Time to collect lines for a request to the cluster's collector.
const EXPORT_BATCH_WAIT: Duration = Duration::from_millis(250);

/// Settings of the forwarder.
#[derive(Debug, Clone)]
pub struct ForwarderConfig {
    /// State directory, on the same filesystem as the engine's containers.
    pub dir: PathBuf,
    /// Name of the node in log messages.
    pub hostname: String,
    pub default_driver: DefaultDriver,
}

/// Forwards the logs of all containers on a node.
pub struct LogForwarder {
    config: ForwarderConfig,
    shared: Arc<Shared>,
    /// The cluster's default for tasks, which takes precedence over the daemon's.
    task_default: Mutex<Option<LogDriver>>,
    runtime: Handle,
    tasks: TaskTracker,
}

/// The state that the task of each log uses.
struct Shared {
    sources: Mutex<Sources>,
    export: watch::Sender<Export>,
    stats: Stats,
    cancel: CancellationToken,
}

#[derive(Default)]
struct Sources {
    by_id: HashMap<String, Arc<Source>>,
    /// The logs of removed containers and their sizes, oldest first.
    retained: VecDeque<(Arc<Source>, u64)>,
}

impl LogForwarder {
    /// Resumes the logs of removed containers and installs the forwarder in `engine`. It stops when
    /// `cancel` is canceled.
    pub async fn open(
        config: ForwarderConfig,
        engine: &Engine,
        cancel: CancellationToken,
    ) -> io::Result<Arc<Self>> {
        let forwarder = spawn_blocking(move || {
            let export = watch::Sender::new(Export::load(&config.dir));
            let shared =
                Shared { sources: Mutex::default(), export, stats: Stats::default(), cancel };
            let forwarder = Self {
                config,
                shared: Arc::new(shared),
                task_default: Mutex::default(),
                runtime: Handle::current(),
                tasks: TaskTracker::new(),
            };
            forwarder.resume_retained().map(|()| Arc::new(forwarder))
        });

        let forwarder = forwarder.await??;
        engine.set_log_drivers(forwarder.clone());
        Ok(forwarder)
    }

    /// Follows the engine's containers until canceled, then waits for the followers to store their
    /// positions.
    pub async fn run(self: Arc<Self>, engine: Engine) -> Result<(), JoinError> {
        let mut events = engine.subscribe_events();
        let mut exports = self.shared.export.subscribe();
        exports.mark_changed();

        loop {
            // `None` requests a scan of all containers, as at the start.
            let event = tokio::select! {
                () = self.shared.cancel.cancelled() => break,
                _ = exports.changed() => None,
                event = events.recv() => match event {
                    Ok(event) if phase_after(&event).is_none() => continue,
                    Ok(event) => Some(event),
                    Err(RecvError::Lagged(_)) => None,
                    Err(RecvError::Closed) => break,
                },
            };

            let forwarder = self.clone();
            let engine = engine.clone();
            spawn_blocking(move || match event {
                Some(event) => forwarder.handle_event(&engine, &event),
                None => forwarder.track_all(&engine),
            })
            .await?;
        }

        self.tasks.close();
        self.tasks.wait().await;
        Ok(())
    }

    /// Sets the log driver of new tasks that do not specify one.
    pub fn set_task_default(&self, driver: Option<LogDriver>) {
        *self.task_default.lock() = driver;
    }

    /// Enables, changes or disables the export of all logs.
    pub async fn set_export(&self, setting: Option<LogExport>, node_id: String) {
        if self.shared.export.borrow().matches(setting.as_ref()) {
            return;
        }
        let dir = self.config.dir.clone();
        if let Ok(export) = spawn_blocking(move || Export::apply(&dir, setting, node_id)).await {
            self.shared.export.send_replace(export);
        }
    }

    /// Returns the statistics of each driver that has been used.
    pub fn stats(&self) -> BTreeMap<&'static str, DriverStats> {
        self.shared.stats.snapshot()
    }

    fn resume_retained(&self) -> io::Result<()> {
        let dir = self.config.dir.join(RETAINED_DIR);
        fs::create_dir_all(&dir)?;
        for entry in fs::read_dir(dir)? {
            let path = entry?.path();
            match Source::load(path.clone()).map(Arc::new) {
                Ok(source) => {
                    self.spawn(&mut self.shared.sources.lock(), source.clone());
                    self.limit_retained(source);
                }
                Err(error) => {
                    tracing::warn!(%error, "discarding unreadable log {}", path.display());
                    let _ = swarm_disk::remove_tree(&path);
                }
            }
        }
        Ok(())
    }

    fn handle_event(&self, engine: &Engine, event: &ContainerEvent) {
        let Some(phase) = phase_after(event) else { return };

        let source = match engine.inspect(&event.id) {
            Ok(container) => self.track(&container),
            // The removal has already handed over the log.
            Err(_) => self.shared.sources.lock().by_id.get(&event.id).cloned(),
        };
        if let Some(source) = source {
            source.set_phase(phase);
        }
    }

    fn track_all(&self, engine: &Engine) {
        let mut missing = self.shared.sources.lock().by_id.clone();

        for container in engine.list() {
            missing.remove(&container.id);
            let phase = match container.phase {
                Phase::Created if container.pid.is_none() => continue,
                Phase::Created | Phase::Running => LogPhase::Running,
                Phase::Exited(_) => LogPhase::Stopped,
            };
            if let Some(source) = self.track(&container) {
                source.set_phase(phase);
            }
        }

        for source in missing.values() {
            source.set_phase(LogPhase::Removed);
        }
    }

    /// Starts to forward a container's log if it has a receiver, and updates the container's
    /// description.
    fn track(&self, container: &ContainerState) -> Option<Arc<Source>> {
        let spec = container.spec();
        let is_exported = !self.shared.export.borrow().matches(None);
        let is_needed = spec.log.max_size > 0
            && spec.owner != Owner::Plugin
            && (is_exported || destination(&spec.log_config).is_some());

        // The options were evaluated when the container was set up, so this does not fail.
        let origin =
            if is_needed { Origin::new(container, &self.config.hostname).ok() } else { None };

        let mut sources = self.shared.sources.lock();
        match (sources.by_id.get(&container.id).cloned(), origin) {
            (Some(source), Some(origin)) => {
                source.set_origin(origin);
                Some(source)
            }
            (None, Some(origin)) => {
                let source = Arc::new(Source::new(origin, container.log_dir(), LogPhase::Stopped));
                self.spawn(&mut sources, source.clone());
                Some(source)
            }
            (source, None) => source,
        }
    }

    fn spawn(&self, sources: &mut Sources, source: Arc<Source>) {
        sources.by_id.insert(source.id.clone(), source.clone());
        let shared = self.shared.clone();
        let task = async move {
            if AssertUnwindSafe(shared.forward(&source)).catch_unwind().await.is_err() {
                tracing::error!(container = source.id, "log forwarding panicked");
            }
            let mut sources = shared.sources.lock();
            sources.by_id.remove(&source.id);
            sources.retained.retain(|(other, _)| other.id != source.id);
        };
        self.tasks.spawn_on(task, &self.runtime);
    }

    /// Adds the log of a removed container to the retained logs, and drops the oldest ones beyond
    /// the limits.
    fn limit_retained(&self, source: Arc<Source>) {
        let size = source.size();
        let disk = swarm_disk::DiskSpace::measure(&self.config.dir);
        let share = disk.map_or(u64::MAX, |disk| disk.total_bytes / 100 * MAX_RETAINED_PERCENT);

        let mut sources = self.shared.sources.lock();
        if sources.by_id.contains_key(&source.id) {
            sources.retained.push_back((source, size));
        }

        while sources.exceeds_retention_limits(share.min(MAX_RETAINED_BYTES))
            && let Some((oldest, _)) = sources.retained.pop_front()
        {
            oldest.set_phase(LogPhase::Expired);
        }
    }
}

impl Sources {
    fn exceeds_retention_limits(&self, max_bytes: u64) -> bool {
        // The newest log is kept whatever its size, because its receiver may be available.
        if self.retained.len() <= 1 {
            return false;
        }
        self.retained.len() > MAX_RETAINED_LOGS
            || self.retained.iter().map(|(_, size)| size).sum::<u64>() > max_bytes
    }
}

fn phase_after(event: &ContainerEvent) -> Option<LogPhase> {
    match event.action {
        ContainerAction::Start => Some(LogPhase::Running),
        ContainerAction::Die(_) => Some(LogPhase::Stopped),
        ContainerAction::Destroy => Some(LogPhase::Removed),
        _ => None,
    }
}

impl Shared {
    /// Forwards a log to its receivers, and deletes it after its container is removed and all of
    /// them have it.
    async fn forward(&self, source: &Arc<Source>) {
        if tokio::join!(self.follow_driver(source), self.follow_export(source)) != (true, true) {
            return;
        }

        let log = source.clone();
        if let Ok(Err(error)) = spawn_blocking(move || log.delete()).await {
            tracing::warn!(container = source.id, %error, "failed to delete forwarded log");
        }
    }

    /// Returns `false` if canceled.
    async fn follow_driver(&self, source: &Arc<Source>) -> bool {
        let Some((driver, destination, delivery)) = destination(&source.origin().log) else {
            return true;
        };
        let target = (Target::Driver(destination), delivery);
        let follower = Follower::open(driver.name(), source.clone(), target, self.stats.clone());
        Box::pin(follower.await.run(self.cancel.cancelled())).await
    }

    /// Returns `false` if canceled.
    async fn follow_export(&self, source: &Arc<Source>) -> bool {
        let mut exports = self.export.subscribe();
        let mut phases = source.phase.subscribe();

        // Each iteration lasts until the setting changes.
        while !self.cancel.is_cancelled() {
            let export = exports.borrow_and_update().clone();
            let stop = self.cancel.run_until_cancelled(exports.changed()).map(drop);

            let is_complete = if let Export::Enabled(exporter) = export {
                let delivery =
                    Delivery { batch_wait: Some(EXPORT_BATCH_WAIT), ..Delivery::default() };
                let target = (Target::Export(exporter), delivery);
                let follower =
                    Follower::open(EXPORT_NAME, source.clone(), target, self.stats.clone());
                Box::pin(follower.await.run(stop)).await
            } else {
                // While the setting is pending, the log of a removed container may still be needed.
                let last_phase =
                    if export.matches(None) { LogPhase::Removed } else { LogPhase::Expired };
                tokio::select! {
                    () = phases.wait_for(|phase| *phase >= last_phase).map(drop) => true,
                    () = stop => false,
                }
            };
            if is_complete {
                return true;
            }
        }
        false
    }
}

impl LogDrivers for LogForwarder {
    fn configure(&self, spec: &mut ContainerSpec) -> Result<(), Box<dyn Error + Send + Sync>> {
        let config = &mut spec.log_config;
        if spec.owner == Owner::Task
            && config.driver.is_empty()
            && config.options.is_empty()
            && let Some(LogDriver { name, options }) = self.task_default.lock().clone()
        {
            config.driver = name;
            config.options = options;
        }

        spec.log = self.config.default_driver.apply(config)?;
        Ok(())
    }

    fn attributes(
        &self,
        container: &ContainerState,
    ) -> Result<BTreeMap<String, String>, Box<dyn Error + Send + Sync>> {
        let hostname = &self.config.hostname;
        let mut attributes = Origin::new(container, hostname)?.log.attributes;
        if let Some(tag) = options::tag(container, hostname)? {
            attributes.insert("tag".to_owned(), tag);
        }
        Ok(attributes)
    }

    fn before_removal(&self, container: &ContainerState) {
        let Some(source) = self.track(container) else { return };
        if let Err(error) = source.retain(&self.config.dir.join(RETAINED_DIR)) {
            tracing::warn!(container = container.name, %error, "failed to retain undelivered log");
        }
        source.set_phase(LogPhase::Removed);
        self.limit_retained(source);
    }
}
