//! Exit handling: releases a container's network, then restarts or removes the container as
//! configured. Also handles exits that occurred while the daemon was down.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use swarm_engine::{ContainerAction, ContainerEvent, ContainerState, Owner, Phase, RemoveVolumes};
use swarm_overlay_net::NODE_LOCAL_PREFIX;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use crate::auto_start::AutoStart;
use crate::containers::{Containers, RuntimeState};
use crate::error::Result;
use crate::host_config::{ContainerSettings, NetworkMode, PortRange};
use crate::remove::IfRunning;
use crate::restart::next_restart_delay;

impl Containers {
    /// Restores the existing containers and starts handling container exits.
    pub async fn resume(&self) {
        // Subscribe first so that no exit is missed.
        let events = self.inner.engine.subscribe_events();
        if let Err(error) = self.remove_stale_sandboxes().await {
            tracing::warn!(%error, "failed to remove stale network sandboxes");
        }

        let mut to_start = Vec::new();
        for container in self.list_standalone() {
            match self.resume_container(&container).await {
                Ok(true) => to_start.push(container),
                Ok(false) => {}
                Err(error) => {
                    let name = &container.name;
                    tracing::warn!(container = %name, %error, "failed to restore container");
                }
            }
        }

        self.resume_attachments();
        self.start_in_order(&to_start);

        let containers = self.clone();
        self.spawn_background(async move { containers.handle_events(events).await });
    }

    async fn handle_events(&self, mut events: Receiver<ContainerEvent>) {
        loop {
            match events.recv().await {
                Ok(event) => match event.action {
                    ContainerAction::Die(_) => self.spawn_exit_handler(event.id),
                    ContainerAction::Start if self.get_standalone(&event.id).is_ok() => {
                        self.spawn_network_rejoin(event.id);
                    }
                    _ => {}
                },
                // The lost events may include exits.
                Err(RecvError::Lagged(_)) => {
                    for container in self.list_standalone().into_iter().filter(has_unhandled_exit) {
                        self.spawn_exit_handler(container.id);
                    }
                }
                Err(RecvError::Closed) => return,
            }
        }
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

    /// Restores or cleans up a container. Returns whether it must be started.
    async fn resume_container(&self, container: &ContainerState) -> Result<bool> {
        if container.metadata().is_null() {
            // The previous daemon was killed during creation, before the client received the
            // container ID.
            self.remove_exited_locked(&container.id).await;
            return Ok(false);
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
            ResumeAction::ForceRemove => {
                self.remove(id, IfRunning::Kill, RemoveVolumes::Anonymous).await?
            }
            ResumeAction::Remove => self.remove_exited_locked(id).await,
            ResumeAction::Start => {
                // The addresses of the previous run must not appear in DNS records or links.
                self.release_network_and_save(id).await;
                return Ok(true);
            }
            ResumeAction::Keep => {}
        }
        Ok(false)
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
        let containers = self.clone();
        self.spawn_background(async move { containers.handle_exit(&id).await });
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

        if self.inner.host_shutdown.is_cancelled() {
            // The exit is not marked as handled, so that the next daemon applies the restart
            // policy.
            self.release_network(id).await;
        } else if self.is_restarting(&container) {
            self.release_network_and_save(id).await;
            let delay = entry.state.lock().advance_restart_delay();
            let start = AutoStart { delay, counts_as_restart: true, ..AutoStart::default() };
            self.schedule_start(id.to_owned(), start);
        } else if ContainerSettings::from_container(&container).auto_remove {
            self.remove_exited_locked(id).await;
        } else {
            self.release_network_and_save(id).await;
        }
    }
}

impl RuntimeState {
    /// Returns the delay before the next restart, and stores it for the one after.
    fn advance_restart_delay(&mut self) -> Duration {
        let uptime = self.started_at.map(|started_at| started_at.elapsed()).unwrap_or_default();
        let delay = next_restart_delay(self.restart_delay, uptime);
        self.restart_delay = Some(delay);
        delay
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
        Phase::Exited(exit) if starts_with_daemon(settings, exit.code) => ResumeAction::Start,
        // The previous daemon exited while starting the container, or before handling its exit.
        _ if settings.started => ResumeAction::HandleExit,
        // The client disconnected before starting the container.
        _ if settings.auto_remove => ResumeAction::Remove,
        Phase::Created | Phase::Exited(_) => ResumeAction::Keep,
    }
}

/// Returns whether a container that exited with `code` is started when the daemon starts.
fn starts_with_daemon(settings: &ContainerSettings, code: i32) -> bool {
    let ContainerSettings { restart, was_stopped, restart_count, .. } = *settings;
    restart.starts_with_daemon(was_stopped)
        || (!was_stopped && restart.should_restart(code, restart_count))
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
            (ContainerSettings { started: true, ..stopped(Always) }, [HandleExit, Restore, Start]),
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
