//! `swarmctl stack sync`, `resume`, `suspend` and `unfollow`, and waiting for a requested sync.

use std::io::{IsTerminal, stdin};
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::stack::gitops::short_commit;
use swarm_api::stack::policy::{Permission, PermissionKind, grant_command};
use swarm_api::{FollowStatus, Kind, Service, StackFollow, SyncState};
use swarm_client::rollout::WaitTarget;
use swarm_client::watch::{Watch, select_all};
use swarm_rpc::{
    FollowResponse, GetStackRequest, ResumeStackRequest, SuspendStackRequest, SyncStackRequest,
    UnfollowStackRequest, UpdateStackPolicyRequest, WatchRequest,
};
use tokio::time::{sleep, timeout};

use super::list_stack_services;
use crate::client::{Client, call};
use crate::commands::service::print_warnings;
use crate::view::progress::{self, TimeoutFlag};
use crate::{input, output};

/// Time after which the status is read again if the watch reports nothing or fails.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

// Options shared by the commands that request a sync.
#[derive(Args, Debug)]
pub struct WaitFlags {
    /// Return without waiting for the sync and for the tasks to converge
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    #[arg(value_name = "true|false")]
    detach: Option<bool>,
    #[command(flatten)]
    timeout: TimeoutFlag,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
}

// Options for `stack sync` and `stack resume`.
#[derive(Args, Debug)]
pub struct SyncFlags {
    #[command(flatten)]
    wait: WaitFlags,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

// Options for `stack suspend` and `stack unfollow`.
#[derive(Args, Debug)]
pub struct StopFlags {
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
}

impl SyncFlags {
    /// Deploys the latest commit.
    pub async fn sync(self, client: &Client) -> Result<()> {
        let request = SyncStackRequest { stack: self.stack.clone() };
        self.wait.run(client, &self.stack, async { call!(client, sync_stack, request) }).await
    }

    /// Ends a suspension and deploys the latest commit.
    pub async fn resume(self, client: &Client) -> Result<()> {
        let request = ResumeStackRequest { stack: self.stack.clone() };
        self.wait.run(client, &self.stack, async { call!(client, resume_stack, request) }).await
    }
}

impl StopFlags {
    /// Suspends following.
    pub async fn suspend(self, client: &Client) -> Result<()> {
        call!(client, suspend_stack, SuspendStackRequest { stack: self.stack.clone() })?;
        Ok(output::line(&self.stack)?)
    }

    /// Ends following.
    pub async fn unfollow(self, client: &Client) -> Result<()> {
        call!(client, unfollow_stack, UnfollowStackRequest { stack: self.stack.clone() })?;
        Ok(output::line(&self.stack)?)
    }
}

impl WaitFlags {
    /// Sends `request`, and waits for its sync and for the services to converge.
    pub async fn run(
        &self,
        client: &Client,
        stack: &str,
        request: impl Future<Output = Result<FollowResponse>>,
    ) -> Result<()> {
        let before = list_stack_services(client, stack).await?;
        let response = request.await?;
        print_warnings(&response.warnings);
        if self.detach.unwrap_or(false) {
            return Ok(output::line(stack)?);
        }

        // Only an admin can change the policy, and this flag shows that one selected the repository.
        let follow = response.follow.unwrap_or_default();
        let can_confirm = follow.sign_builds && stdin().is_terminal();

        let mut status = self.wait_with_timeout(client, stack, follow.requests).await?;
        while can_confirm && allow_first_commit(client, stack, &status).await? {
            let response = call!(client, sync_stack, SyncStackRequest { stack: stack.to_owned() })?;
            let number = response.follow.map_or(0, |follow| follow.requests);
            status = self.wait_with_timeout(client, stack, number).await?;
        }
        report(stack, &status)?;

        let services = list_stack_services(client, stack).await?;
        print_warnings(&label_warnings(&services));

        let targets = wait_targets(&services, &before);
        if targets.is_empty() {
            return Ok(());
        }
        let options = self.timeout.to_wait_options(self.quiet).confirm_by_name();
        progress::wait_for_stack(client, stack, status.applied_revision, targets, options).await
    }

    async fn wait_with_timeout(
        &self,
        client: &Client,
        stack: &str,
        number: u64,
    ) -> Result<FollowStatus> {
        let limit = self.timeout.limit().unwrap_or(Duration::MAX);
        let Ok(result) = timeout(limit, self.wait_for_sync(client, stack, number)).await else {
            bail!("timed out: the sync continues in the background");
        };
        result
    }

    /// Returns the status after the sync for request `number`.
    async fn wait_for_sync(
        &self,
        client: &Client,
        stack: &str,
        number: u64,
    ) -> Result<FollowStatus> {
        let client = &client.with_leader_wait(self.timeout.limit());
        let selectors = vec![select_all(Kind::Stack)];
        let mut watch = Watch::new(WatchRequest { selectors, ..WatchRequest::default() });
        let mut shown_commit = String::new();

        loop {
            let request = GetStackRequest { stack: stack.to_owned(), revision: 0 };
            let follow = call!(client, get_stack, request)?.follow;
            let status = match follow {
                Some(StackFollow { requests, status: Some(status), .. }) if requests >= number => {
                    status
                }
                _ => bail!("stack {stack} is no longer followed"),
            };

            match status.state() {
                SyncState::Suspended => {
                    bail!("stack {stack} was suspended: {}", status.suspend_reason)
                }
                SyncState::Syncing if !self.quiet && shown_commit != status.syncing_commit => {
                    shown_commit = status.syncing_commit;
                    output::line(format_args!("Syncing commit {}", short_commit(&shown_commit)))?;
                }
                SyncState::Pending | SyncState::Syncing => {}
                _ if status.completed_requests >= number => return Ok(status),
                _ => {}
            }

            // The watch only ends the wait early. If it fails at once, sleep to avoid a busy loop.
            if let Ok(Err(_)) = timeout(REFRESH_INTERVAL, watch.next(client)).await {
                sleep(REFRESH_INTERVAL).await;
            }
        }
    }
}

/// Shows what the first commit needs, and adds it to the stack's policy if the user confirms.
/// Returns whether the policy was changed. Fails if the user declines.
async fn allow_first_commit(client: &Client, stack: &str, status: &FollowStatus) -> Result<bool> {
    let allow = needs_of_first_commit(status).to_vec();
    if allow.is_empty() {
        return Ok(false);
    }

    output::diagnostic(format_args!("The first commit of stack {stack} needs these permissions:"));
    for permission in &allow {
        output::diagnostic(format_args!("  {permission}"));
    }
    let warning = "Anyone who can push to the repository will be able to use them";
    if !input::confirm_with_hint(warning, "'stack follow --allow'").await? {
        let permissions: Vec<Permission> =
            allow.iter().filter_map(|text| text.parse().ok()).collect();
        let grant = grant_command(stack, &permissions);
        bail!(
            "nothing was deployed, but stack {stack} is still followed: to deploy it, run \
             '{grant}' and then 'swarmctl stack sync {stack}'; to stop following, run \
             'swarmctl stack unfollow {stack}'"
        );
    }

    let request = UpdateStackPolicyRequest { stack: stack.to_owned(), allow, ..Default::default() };
    call!(client, update_stack_policy, request)?;
    Ok(true)
}

/// Returns the permissions to offer in a prompt: those that the first commit lacks, if they are all
/// ports, domains and networks. An admin must type any other, such as `host-access`.
fn needs_of_first_commit(status: &FollowStatus) -> &[String] {
    let Some(failure) = &status.failure else { return &[] };
    let is_first = status.applied_commit.is_empty() && status.state() == SyncState::Failed;

    let offered = [PermissionKind::Port, PermissionKind::Domain, PermissionKind::Network];
    let is_offered =
        |text: &String| text.parse::<Permission>().is_ok_and(|need| offered.contains(&need.kind));
    let missing = failure.missing_permissions.as_slice();
    if is_first && missing.iter().all(is_offered) { missing } else { &[] }
}

/// Returns the warnings about the Traefik labels of `services`. A label with a domain that the policy
/// lacks does not fail the commit, so only its warning shows that the route is ignored.
fn label_warnings(services: &[Service]) -> Vec<String> {
    let mut warnings = Vec::new();
    for service in services {
        for warning in service.label_routes.iter().flat_map(|labels| &labels.warnings) {
            warnings.push(format!("service {}: {warning}", service.spec_name()));
        }
    }
    warnings
}

/// Returns what to wait for. `before` has the services of the stack before the sync.
fn wait_targets(services: &[Service], before: &[Service]) -> Vec<WaitTarget> {
    // The job of a `service run` or `debug` session says nothing about the commit.
    let declared = services.iter().filter(|service| !service.is_one_off());
    declared.map(|service| wait_target(service, before)).collect()
}

fn wait_target(service: &Service, before: &[Service]) -> WaitTarget {
    let is_unchanged = before.iter().any(|old| old.id == service.id && old.spec == service.spec);
    if is_unchanged {
        WaitTarget::already_running(&service.id, service.spec_name())
    } else {
        WaitTarget::converge(&service.id, service.spec_name())
    }
}

/// Prints the result of a successful sync, or returns its error.
fn report(stack: &str, status: &FollowStatus) -> Result<()> {
    if let Some(problem) = status.problem() {
        let next = match status.state() {
            SyncState::Failed => "the next commit is deployed",
            _ => "the sync is retried",
        };
        bail!(
            "stack {stack}: {problem}\n    The stack is still followed, and {next} automatically. \
             To stop, run 'swarmctl stack unfollow {stack}'"
        );
    }

    print_warnings(&status.warnings);
    let commit = short_commit(&status.applied_commit);
    let revision = status.applied_revision;
    Ok(output::line(format_args!("The stack is at commit {commit}, revision {revision}"))?)
}

#[cfg(test)]
mod tests {
    use swarm_api::service::one_off;
    use swarm_api::{Annotations, ReplicatedJobMode, ServiceSpec, service_spec};

    use super::*;

    #[test]
    fn offers_only_the_ports_domains_and_networks_of_the_first_commit() {
        for (applied_commit, missing, is_offered) in [
            ("", "port=8080 domain=shop.test network=proxy", true),
            ("", "port=8080 secret=db_password", false),
            ("", "host-access", false),
            ("abc", "port=8080", false),
        ] {
            let missing_permissions = missing.split(' ').map(str::to_owned).collect();
            let status = FollowStatus {
                state: SyncState::Failed.into(),
                applied_commit: applied_commit.into(),
                failure: Some(swarm_api::SyncError { missing_permissions, ..Default::default() }),
                ..FollowStatus::default()
            };

            let expected = if is_offered { missing } else { "" };
            assert_eq!(needs_of_first_commit(&status).join(" "), expected);
        }
    }

    #[test]
    fn warns_about_ignored_traefik_labels() {
        let annotations = Some(Annotations { name: "shop_web".into(), labels: [].into() });
        let warnings = vec!["shop.test is ignored".to_owned()];
        let service = Service {
            spec: Some(ServiceSpec { annotations, ..ServiceSpec::default() }),
            label_routes: Some(swarm_api::LabelRoutes { warnings, ..Default::default() }),
            ..Service::default()
        };

        let services = [service, Service::default()];
        assert_eq!(label_warnings(&services), ["service shop_web: shop.test is ignored"]);
    }

    #[test]
    fn does_not_wait_for_one_off_jobs() {
        let job = |name: &str, label: &str| {
            let labels = [(label.to_owned(), "web".to_owned())].into();
            let spec = ServiceSpec {
                annotations: Some(Annotations { name: name.into(), labels }),
                mode: Some(service_spec::Mode::ReplicatedJob(ReplicatedJobMode::default())),
                ..ServiceSpec::default()
            };
            Service { id: name.into(), spec: Some(spec), ..Service::default() }
        };

        let services = [job("migrate", "team"), job("web-run", one_off::LABEL)];
        assert_eq!(wait_targets(&services, &[]), [WaitTarget::converge("migrate", "migrate")]);
    }
}
