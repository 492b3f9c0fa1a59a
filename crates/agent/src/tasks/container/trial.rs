//! Runs the trials of restores and verifications.
//!
//! A trial is a copy of a task with its secrets, user namespace and limits. It has no network and
//! no host access, and it can write to no data other than the restored directory. The managers do
//! not know it, so the next daemon removes it as an orphan after a crash.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use swarm_api::{NetworkAttachmentConfig, Task, TaskSpec};
use swarm_engine::spec::{
    ContainerSpec, Healthcheck, LogConfig, Mount, MountKind, MountOptions, Propagation,
};
use swarm_engine::{HealthState, LogOptions};
use tokio_util::sync::CancellationToken;

use super::{ContainerController, NodeContext, NodeExecutor, fatal};
use crate::tasks::controller::{StepError, TaskController};
use crate::volumes::trial::{Trial, TrialEnd, TrialError, Trials};

/// Number of log lines that are returned for a container that has exited.
const OUTPUT_LINES: u64 = 10;

impl Trials for NodeExecutor {
    fn run(&self, trial: Trial) -> BoxFuture<'_, Result<TrialEnd, TrialError>> {
        let node = self.0.clone();
        Box::pin(async move {
            let cancel = CancellationToken::new();
            let _cancel_on_drop = cancel.clone().drop_guard();

            Ok(tokio::spawn(run_and_remove(node, trial, cancel)).await??)
        })
    }
}

async fn run_and_remove(
    node: Arc<NodeContext>,
    trial: Trial,
    cancel: CancellationToken,
) -> Result<TrialEnd, StepError> {
    let controller = ContainerController::new(node, &isolated_task(&trial.task));
    let result = cancel.run_until_cancelled(run_container(&controller, &trial)).await;

    if let Err(error) = remove_container(&controller).await {
        tracing::warn!(volume = trial.volume, %error, "failed to remove trial container");
    }
    result.unwrap_or_else(|| Err(fatal("the trial was canceled")))
}

/// Returns a copy of the task that has another ID and cannot reach anything.
fn isolated_task(task: &Task) -> Task {
    let no_network = NetworkAttachmentConfig { target: "none".into(), ..Default::default() };
    let mut spec = task.spec.as_deref().cloned().unwrap_or_default();
    if let Some(container) = &mut spec.container {
        container.host_access = None;
    }
    let spec = TaskSpec { networks: vec![no_network], singleton: false, ..spec };

    Task {
        id: swarm_api::id::random_id(),
        spec: Some(spec.into()),
        status: None,
        networks: Vec::new(),
        endpoint: None,
        volumes: Vec::new(),
        ..task.clone()
    }
}

async fn run_container(
    controller: &ContainerController,
    trial: &Trial,
) -> Result<TrialEnd, StepError> {
    // Other nodes serve an image only for a task that they know.
    let original = ContainerController::new(controller.node.clone(), &trial.task);
    let images = original.fetch_images().await?;

    let mut spec = controller.build_spec(&images).await?;
    adapt_spec(&mut spec, trial);
    controller.create_from_spec(spec).await?;

    let engine = &controller.node.engine;
    let id = controller.require_container()?.id;
    engine.start(&id).await?;

    let mut health = engine.subscribe_health(&id)?;
    let verdict = async {
        if trial.args.is_none()
            && let Ok(state) = health.wait_for(|state| *state != HealthState::Starting).await
        {
            return *state;
        }
        std::future::pending().await
    };

    let exit = tokio::select! {
        exit = engine.wait(&id) => exit?,
        state = verdict => return Ok(match state {
            HealthState::Healthy => TrialEnd::Healthy,
            HealthState::None => TrialEnd::NoHealthCheck,
            HealthState::Starting | HealthState::Unhealthy => {
                TrialEnd::Unhealthy { reason: engine.inspect(&id)?.health_failure }
            }
        }),
    };

    let mut output = Vec::new();
    let mut lines =
        engine.logs(&id, LogOptions { tail: Some(OUTPUT_LINES), ..Default::default() })?;
    while let Some(Ok(line)) = lines.next().await {
        output.extend_from_slice(&line.data);
        output.push(b'\n');
    }
    Ok(TrialEnd::Exited { code: exit.code, output })
}

/// Replaces the command and the mounts, and removes the hooks and the log driver.
fn adapt_spec(spec: &mut ContainerSpec, trial: &Trial) {
    spec.post_start.clear();
    spec.pre_stop.clear();
    spec.log_config = LogConfig::default();
    spec.eager_health_checks = true;
    if let Some(args) = &trial.args {
        spec.entrypoint = Some(args.clone());
        spec.cmd.clear();
        spec.healthcheck = Some(Healthcheck { test: vec!["NONE".into()], ..Default::default() });
    }

    for mount in std::mem::take(&mut spec.mounts) {
        spec.mounts.extend(adapt_mount(mount, trial));
    }
}

/// Returns the mount for a trial, or `None` if it would give access to live data.
fn adapt_mount(mount: Mount, trial: &Trial) -> Option<Mount> {
    let mut options = MountOptions::default();
    let kind = match &mount.kind {
        MountKind::Volume { name, read_only, .. } if *name == trial.volume => {
            options.subpath.clone_from(&mount.options.subpath);
            MountKind::Bind {
                source: trial.dir.clone(),
                read_only: *read_only,
                propagation: Propagation::Rprivate,
                recursive: false,
            }
        }
        MountKind::Volume { .. } => MountKind::anonymous_volume(""),
        // A socket can be used through a read-only mount.
        MountKind::Bind { source, read_only, .. } => {
            let is_socket = mount.options.requested_source.is_some()
                || source.extension().is_some_and(|extension| extension == "sock");
            return (*read_only && !is_socket).then_some(mount);
        }
        MountKind::Tmpfs { .. } | MountKind::Image { .. } => return Some(mount),
    };
    Some(Mount { target: mount.target, kind, options })
}

async fn remove_container(controller: &ContainerController) -> Result<(), StepError> {
    controller.wait_for_creation().await;
    if let Some(container) = controller.find_container() {
        controller.stop(&container).await?;
    }
    controller.remove().await
}
