//! Exit handling: releases a container's network, then restarts or removes the container as configured. Also handles
//! exits that occurred while the daemon was down.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use swarm_engine::{ContainerAction, ContainerState, Owner, Phase, RemoveVolumes};
use swarm_overlay_net::NODE_LOCAL_PREFIX;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;

use crate::containers::Containers;
use crate::error::{ContainersError, Result};
use crate::host_config::{ContainerSettings, NetworkMode, PortRange};
use crate::restart::next_restart_delay;

/// Delay before retrying a start that failed because no manager could allocate an address.
const MANAGER_RETRY_DELAY: Duration = Duration::from_secs(2);

impl Containers {
    /// Restores the existing containers and starts handling container exits.
    pub async fn resume(&self) {
        // Subscribe first so that no exit is missed.
        let mut events = self.inner.engine.subscribe_events();
        if let Err(error) = self.remove_stale_sandboxes().await {
            tracing::warn!(%error, "failed to remove stale network sandboxes");
        }
        for container in self.list_standalone() {
            if let Err(error) = self.resume_container(&container).await {
                let name = &container.name;
                tracing::warn!(container = %name, %error, "failed to restore container");
            }
        }
        self.resume_attachments();
        let (containers, cancel) = (self.clone(), self.inner.cancel.clone());
        let task = async move {
            loop {
                match events.recv().await {
                    Ok(event) if matches!(event.action, ContainerAction::Die(_)) => {
                        containers.spawn_exit_handler(event.id);
                    }
                    Ok(_) => {}
                    Err(RecvError::Lagged(_)) => {
                        let exited =
                            containers.list_standalone().into_iter().filter(has_unhandled_exit);
                        exited.for_each(|container| containers.spawn_exit_handler(container.id));
                    }
                    Err(RecvError::Closed) => return,
                }
            }
        };
        self.inner.background_tasks.spawn(cancel.run_until_cancelled_owned(task));
    }

    /// Deletes the sandboxes of stopped containers that a killed daemon left behind.
    async fn remove_stale_sandboxes(&self) -> Result<()> {
        if !self.sandboxes().has_previous_state() && !self.inner.cluster.is_cluster_member() {
            return Ok(());
        }
        let running = self
            .list_standalone()
            .into_iter()
            .filter(|container| container.phase == Phase::Running);
        let used_sandboxes: BTreeSet<String> = running.map(|c| Self::sandbox_id(&c.id)).collect();
        for sandbox in self.sandboxes().net().await?.sandbox_ids().await {
            if sandbox.starts_with(NODE_LOCAL_PREFIX) && !used_sandboxes.contains(&sandbox) {
                self.sandboxes().remove(&sandbox).await?;
            }
        }
        Ok(())
    }

    async fn resume_container(&self, container: &ContainerState) -> Result<()> {
        if container.metadata().is_null() {
            // The previous daemon was killed during creation, before the client received the container ID.
            self.remove_exited_locked(&container.id).await;
            return Ok(());
        }
        let settings = ContainerSettings::from_container(container);
        let id = &container.id;
        match resume_action(&container.phase, &settings) {
            ResumeAction::Restore => {
                self.entry(id).state.lock().started_at = Some(Instant::now());
                self.restore_network(container, settings).await?;
            }
            ResumeAction::HandleExit => {
                if container.phase == Phase::Created {
                    self.inner.engine.stop(id, None, Some(Duration::ZERO)).await?;
                }
                self.spawn_exit_handler(id.clone());
            }
            ResumeAction::ForceRemove => self.remove(id, true, RemoveVolumes::Anonymous).await?,
            ResumeAction::Remove => self.remove_exited_locked(id).await,
            ResumeAction::Start => self.schedule_restart(id.clone(), Duration::ZERO, false),
            ResumeAction::Keep => {}
        }
        Ok(())
    }

    /// Restores the container's addresses, sandbox and DNS records after a daemon restart.
    async fn restore_network(
        &self,
        container: &ContainerState,
        mut settings: ContainerSettings,
    ) -> Result<()> {
        if settings.network != NetworkMode::Private {
            return Ok(());
        }
        self.assign_addresses(&container.id, &mut settings).await?;
        let ports = settings.bound_ports.iter().copied().map(PortRange::from).collect();
        let config = self.sandbox_config(&settings, ports);
        self.sandboxes().ensure(&Self::sandbox_id(&container.id), config).await?;
        self.update_dns_records(&settings).await?;
        self.serve_dns(&container.id, &settings).await
    }

    fn spawn_exit_handler(&self, id: String) {
        let (containers, cancel) = (self.clone(), self.inner.cancel.clone());
        let task = async move { containers.handle_exit(&id).await };
        self.inner.background_tasks.spawn(cancel.run_until_cancelled_owned(task));
    }

    /// Handles the exit of a container unless it has already been handled.
    pub(crate) async fn handle_exit(&self, id: &str) {
        // Skip task containers and containers that were already removed.
        if self.get_standalone(id).is_err() {
            return;
        }
        let entry = self.entry(id);
        let _guard = entry.op_lock.lock().await;
        let Ok(container) = self.get_standalone(id) else { return self.remove_entry(id) };
        if !has_unhandled_exit(&container) {
            return;
        }
        if self.is_restarting(&container) {
            self.release_network_and_save(id).await;
            let uptime = entry
                .state
                .lock()
                .started_at
                .map_or(Duration::ZERO, |started_at| started_at.elapsed());
            let delay = next_restart_delay(entry.state.lock().restart_delay, uptime);
            entry.state.lock().restart_delay = Some(delay);
            self.schedule_restart(id.to_owned(), delay, true);
        } else if ContainerSettings::from_container(&container).auto_remove {
            self.remove_exited_locked(id).await;
        } else {
            self.release_network_and_save(id).await;
        }
    }

    /// Starts a container after `delay` unless the restart is canceled first. `counts_as_restart` determines whether the
    /// restart count is incremented.
    fn schedule_restart(&self, id: String, delay: Duration, counts_as_restart: bool) {
        let token = CancellationToken::new();
        self.entry(&id).state.lock().restart_token = Some(token.clone());
        let (containers, cancel) = (self.clone(), self.inner.cancel.clone());
        let task = async move {
            if token.run_until_cancelled(tokio::time::sleep(delay)).await.is_none() {
                return;
            }
            if let Ok(container) = containers.get_standalone(&id) {
                containers.wait_for_link_targets(&container).await;
            }
            let entry = containers.entry(&id);
            let _guard = entry.op_lock.lock().await;
            if token.is_cancelled() {
                return;
            }
            let result = containers
                .start_container(&id, |settings| {
                    settings.restart_count += u32::from(counts_as_restart)
                })
                .await;
            match result {
                Ok(()) => {}
                // The managers may still be starting, for example after all hosts were rebooted.
                Err(error @ ContainersError::ManagerUnavailable { .. }) => {
                    tracing::info!(container = %id, %error,
                        "container start is waiting for a manager");
                    containers.schedule_restart(id, MANAGER_RETRY_DELAY, counts_as_restart);
                }
                Err(error) => {
                    tracing::warn!(container = %id, %error, "failed to restart container");
                    token.cancel();
                }
            }
        };
        self.inner.background_tasks.spawn(cancel.run_until_cancelled_owned(task));
    }
}

/// Action for an existing container when the daemon starts.
#[derive(Debug, PartialEq, Eq)]
enum ResumeAction {
    Restore,
    HandleExit,
    ForceRemove,
    Remove,
    Start,
    Keep,
}

fn resume_action(phase: &Phase, settings: &ContainerSettings) -> ResumeAction {
    match phase {
        _ if settings.is_build_step => ResumeAction::ForceRemove,
        Phase::Running => ResumeAction::Restore,
        // The previous daemon exited while starting the container, or before handling its exit.
        _ if settings.started => ResumeAction::HandleExit,
        // The client disconnected before starting the container.
        _ if settings.auto_remove => ResumeAction::Remove,
        Phase::Exited(_) if settings.restart.starts_with_daemon(settings.was_stopped) => {
            ResumeAction::Start
        }
        Phase::Created | Phase::Exited(_) => ResumeAction::Keep,
    }
}

/// Returns whether a standalone container has exited and its exit has not been handled yet.
fn has_unhandled_exit(container: &ContainerState) -> bool {
    container.owner() == Owner::User
        && matches!(container.phase, Phase::Exited(_))
        && ContainerSettings::from_container(container).started
}

#[cfg(test)]
mod tests {
    use swarm_engine::ExitStatus;

    use super::ResumeAction::{ForceRemove, HandleExit, Keep, Remove, Restore, Start};
    use super::*;
    use crate::restart::RestartPolicy::{Always, UnlessStopped};

    #[test]
    fn resume_action_depends_on_phase_and_settings() {
        let phases = [Phase::Created, Phase::Running, Phase::Exited(ExitStatus::default())];
        let default = ContainerSettings::default;
        let stopped = |restart| ContainerSettings { restart, was_stopped: true, ..default() };
        for (settings, expected) in [
            (default(), [Keep, Restore, Keep]),
            (stopped(Always), [Keep, Restore, Start]),
            (stopped(UnlessStopped), [Keep, Restore, Keep]),
            (ContainerSettings { restart: UnlessStopped, ..default() }, [Keep, Restore, Start]),
            (ContainerSettings { auto_remove: true, ..default() }, [Remove, Restore, Remove]),
            (
                ContainerSettings { started: true, auto_remove: true, ..default() },
                [HandleExit, Restore, HandleExit],
            ),
            (
                ContainerSettings { started: true, is_build_step: true, ..default() },
                [ForceRemove, ForceRemove, ForceRemove],
            ),
        ] {
            let actions = phases.each_ref().map(|phase| resume_action(phase, &settings));
            assert_eq!(actions, expected, "{settings:?}");
        }
    }
}
