//! One sync of a stack: resolves the ref, deploys a new commit, and records the outcome.

use std::sync::Arc;
use std::time::Duration;

use swarm_api::image::trust::ViolationReason;
use swarm_api::time::UnixTime;
use swarm_api::{Service, UpdateState};
use swarm_client::build::BuildRestriction;
use swarm_client::clone::{self, CloneError};
use swarm_client::deploy::{BuildAuthor, DeployError, Pipeline, StackBuilds, check_skipped_builds};
use swarm_client::stack::{StackChange, list_services};
use swarm_client::{CallError, Client, call};
use swarm_rpc::{
    ApplyStackRequest, ErrorReason, GetStackRequest, ReportStackSyncRequest, SyncAttempt,
    SyncOutcome,
};
use swarm_stack_source::{Credentials, LoadOptions, Repository, SourceError};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Code;

use crate::ClientFactory;
use crate::plan::{self, Step};
use crate::rebuild::Rebuild;
use crate::registry_auth::{InvalidRegistryAuth, RegistryLogins};
use crate::source::StackSource;
use crate::target::Target;

/// Maximum number of stacks that build images concurrently. The helper limits polls and fetches.
const MAX_BUILDS: usize = 2;
/// Timeout for the builds of one commit, so that a repository cannot occupy a build slot
/// indefinitely.
const BUILD_TIMEOUT: Duration = Duration::from_secs(3600);

/// Reason that a sync did not apply its commit.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The repository could not be read, or its files could not be loaded.
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Deploy(#[from] DeployError),
    /// A build failed while the leader's disk had no space for images.
    #[error(transparent)]
    BuildWithoutSpace(DeployError),
    #[error(transparent)]
    RegistryAuth(#[from] InvalidRegistryAuth),
    #[error(
        "the builds did not finish within {}",
        swarm_api::text::duration::format(BUILD_TIMEOUT)
    )]
    BuildTimeout,
    /// The reason is also in the daemon's log, so it has no output of the tasks.
    #[error("the commit was not deployed, because its rehearsal failed: {0}")]
    Rehearsal(String),
    /// A call that reads or records the status of the stack, or that copies its data, failed.
    #[error(transparent)]
    Status(CallError),
}

impl Failure {
    /// Returns whether the server or the cluster is at fault. Otherwise the commit is, and would
    /// fail again.
    fn is_temporary(&self) -> bool {
        match self {
            Self::Source(error) => error.is_transient(),
            Self::Deploy(error @ DeployError::Call(CallError::Rejected(status))) => {
                // A full disk or a failed helper process on the leader is not the commit's fault.
                let is_leader_fault =
                    matches!(status.code(), Code::ResourceExhausted | Code::Internal);
                // Someone has changed the stack during a rebuild, so the next sync decides again.
                let is_outdated = ErrorReason::from_status(status) == ErrorReason::StackChanged;
                error.is_transient() || is_leader_fault || is_outdated || lacks_evidence(status)
            }
            Self::Deploy(error) => error.is_transient(),
            Self::BuildWithoutSpace(_) => true,
            Self::BuildTimeout | Self::Rehearsal(_) => false,
            // The commit is deployed once the secret has been corrected.
            Self::RegistryAuth(_) | Self::Status(_) => true,
        }
    }

    /// Returns the permissions that the stack's policy lacks, if that is why the commit has failed.
    fn missing_permissions(&self) -> Vec<String> {
        match self {
            Self::Deploy(DeployError::Call(CallError::Rejected(status)))
                if ErrorReason::from_status(status) == ErrorReason::MissingPermissions =>
            {
                ErrorReason::cause(status).split_whitespace().map(str::to_owned).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// Returns whether an image was rejected only because its registry or the scanner did not supply a
/// result.
fn lacks_evidence(status: &tonic::Status) -> bool {
    let reasons = [ViolationReason::Unresolved, ViolationReason::NotScanned];
    ErrorReason::from_status(status) == ErrorReason::ImageUntrusted
        && reasons.iter().any(|reason| reason.label() == ErrorReason::cause(status))
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        DeployError::from(error).into()
    }
}

/// The end of a sync, as recorded in the status of its stack.
pub(crate) enum Outcome {
    /// The commit was applied or rejected, or there was nothing to do.
    Completed,
    /// A temporary error requires a retry.
    Interrupted,
}

/// Returns whether this node's disk has space for images. May block.
type DiskCheck = Arc<dyn Fn() -> bool + Send + Sync>;

/// Resources that the syncs of all stacks share.
pub struct Syncer {
    pub(crate) source: Box<dyn StackSource>,
    clients: ClientFactory,
    admin: Client,
    builds: Semaphore,
    has_disk_space: DiskCheck,
}

impl Syncer {
    /// `admin` is used only to build and push images, under the restrictions of each stack.
    pub fn new(source: impl StackSource, clients: ClientFactory, admin: Client) -> Self {
        Self {
            source: Box::new(source),
            clients,
            admin,
            builds: Semaphore::new(MAX_BUILDS),
            has_disk_space: Arc::new(|| true),
        }
    }

    /// Sets the function that returns whether this node has space for images. It may block.
    pub fn with_disk_check(self, check: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { has_disk_space: Arc::new(check), ..self }
    }

    /// Syncs the stack. Fails if the outcome cannot be recorded.
    pub(crate) async fn sync(&self, target: &Target) -> Result<Outcome, CallError> {
        let follow = &target.follow;
        let client = (self.clients)(target.identity.clone());
        let attempt = SyncAttempt {
            sync_id: follow.sync_id.clone(),
            requests: follow.requests,
            ..SyncAttempt::default()
        };
        let mut run = Run { syncer: self, target, client, attempt };

        let Err(failure) = run.execute().await else { return Ok(Outcome::Completed) };
        run.attempt.missing_permissions = failure.missing_permissions();
        let error = if run.attempt.missing_permissions.is_empty() {
            failure.to_string()
        } else {
            // A change of the policy does not retry a rejected commit.
            format!("{failure}; then run 'swarmctl stack sync {}'", target.name)
        };
        let commit = &run.attempt.commit;

        // If the ref could not be resolved, there is no commit to reject.
        if !failure.is_temporary() && !commit.is_empty() {
            // If the managers rejected the commit because the sync was superseded, they also reject
            // the report.
            run.report(SyncOutcome::Rejected, &error).await?;
            tracing::warn!(stack = target.name, commit, error, "rejected commit");
            return Ok(Outcome::Completed);
        }

        if plan::should_report_outage(follow, commit) || plan::has_new_cause(follow, &error) {
            tracing::warn!(stack = target.name, error, "failed to sync stack; retrying");
            run.report(SyncOutcome::Interrupted, &error).await?;
        }
        Ok(Outcome::Interrupted)
    }
}

/// A sync in progress.
struct Run<'a> {
    syncer: &'a Syncer,
    target: &'a Target,
    /// Acts as the stack's controller.
    client: Client,
    attempt: SyncAttempt,
}

impl Run<'_> {
    async fn execute(&mut self) -> Result<(), Failure> {
        let follow = &self.target.follow;
        let repository = self.repository()?;
        self.attempt.commit = self.syncer.source.resolve(&repository).await?;

        let step = plan::next_step(follow, &self.attempt.commit);
        let rebuild = self.target.rebuild.as_ref().filter(|_| step != Step::Deploy);
        if step == Step::Deploy || rebuild.is_some() || self.needs_repair().await? {
            // The retries of one outage do not change the status.
            if plan::should_report_outage(follow, &self.attempt.commit) {
                self.report(SyncOutcome::Started, "").await.map_err(Failure::Status)?;
            }
            self.deploy(&repository, step, rebuild).await?;
        } else if step == Step::Confirm {
            self.report(SyncOutcome::Unchanged, "").await.map_err(Failure::Status)?;
        }
        Ok(())
    }

    fn repository(&self) -> Result<Repository, SourceError> {
        let secret = self.target.credentials.as_ref().and_then(|secret| secret.spec.as_ref());
        let spec = &self.target.spec;
        Ok(Repository {
            url: spec.url.clone(),
            git_ref: spec.git_ref.clone(),
            credentials: secret.map(|secret| Credentials::from_secret(&secret.data)).transpose()?,
            known_hosts: spec.known_hosts.clone(),
            ca_pem: spec.ca_pem.clone(),
        })
    }

    /// Returns whether the applied commit must be deployed again to undo a change.
    async fn needs_repair(&self) -> Result<bool, Failure> {
        let Target { name, spec, status, .. } = self.target;
        let has_failed = status.failure.as_ref().is_some_and(|f| f.commit == self.attempt.commit);
        if !spec.repair_drift || has_failed {
            return Ok(false);
        }

        let request = GetStackRequest { stack: name.clone(), revision: 0 };
        if !call!(self.client, get_stack, request).map_err(Failure::Status)?.drifted {
            return Ok(false);
        }

        // A repair would repeat the update that was rolled back, at every poll.
        let applied_at = status.applied_at.as_ref().map_or(UnixTime::EPOCH, UnixTime::from);
        let services = list_services(&self.client, name).await.map_err(Failure::Status)?;
        Ok(!services.iter().any(|service| is_rolled_back_since(service, applied_at)))
    }

    /// Deploys the commit. `rebuild` is set if the only reason for that is a lost image.
    async fn deploy(
        &self,
        repository: &Repository,
        step: Step,
        rebuild: Option<&Rebuild>,
    ) -> Result<(), Failure> {
        let Target { name, spec, .. } = self.target;
        let commit = &self.attempt.commit;
        let Syncer { source, admin, builds: build_slots, .. } = self.syncer;

        let options = LoadOptions {
            stack: name.clone(),
            files: spec.paths.clone(),
            profiles: spec.profiles.clone(),
            variables: self.target.variables.clone(),
            fallback: self.target.fallback.clone().into(),
            already_deployed: step != Step::Deploy,
        };
        let (mut stack, checkout) = source.load(repository, commit, &options).await?;
        check_skipped_builds(&self.client, &stack.spec, &stack.skipped_builds).await?;

        if self.target.policy.has_host_access() {
            // An admin can roll back to a spec of a former operator, who could forge the label that
            // skips a build.
            for build in &mut stack.builds {
                build.input_digest = None;
            }
        }

        let logins = self.target.registry_auth.as_ref().map(RegistryLogins::from_secret);
        let logins = logins.transpose()?.unwrap_or_default();

        let mut pipeline = Pipeline::new(&self.client);
        pipeline.frontend = &logins;
        let mut build_slot = None;
        if !stack.builds.is_empty() {
            build_slot = Some(build_slots.acquire().await);
            let restriction = BuildRestriction::for_stack(admin, name, &self.target.policy).await?;
            let is_trusted = self.target.follow.sign_builds;
            pipeline.builds = Some(StackBuilds {
                client: admin,
                services: &stack.builds,
                contexts: &*checkout,
                author: BuildAuthor::Repository(BuildRestriction { is_trusted, ..restriction }),
            });
        }

        let request =
            ApplyStackRequest { spec: Some(stack.spec), prune: spec.prune, ..Default::default() };
        let mut prepared = match timeout(BUILD_TIMEOUT, pipeline.prepare(request)).await {
            Ok(Ok(prepared)) => prepared,
            Ok(Err(error)) => return Err(classify(error, &self.syncer.has_disk_space).await),
            Err(_) => return Err(Failure::BuildTimeout),
        };

        logins.add_to(prepared.request.spec.get_or_insert_default());

        drop(build_slot);
        if let Some(rehearsal) = spec.rehearsal.as_ref().filter(|_| step == Step::Deploy) {
            self.rehearse(&prepared.request, &rehearsal.allow).await?;
        }

        let warnings = [stack.warnings, prepared.all_warnings()].concat();
        prepared.request.sync = Some(SyncAttempt { warnings, ..self.attempt.clone() });
        if let Some(rebuild) = rebuild {
            tracing::warn!(stack = name, commit, "a built image was lost; deploying it again");
            prepared.request.expected_state.clone_from(&rebuild.stack_state);
        }

        let revision = StackChange::Deploy(prepared.request).commit(&self.client).await?.revision;
        tracing::info!(stack = name, commit, revision, "applied commit");
        Ok(())
    }

    /// Fails unless `request` passes a rehearsal, or changes nothing.
    async fn rehearse(&self, request: &ApplyStackRequest, allow: &[String]) -> Result<(), Failure> {
        if StackChange::Deploy(request.clone()).changes(&self.client).await?.is_empty() {
            return Ok(());
        }

        let result = clone::rehearse(&self.client, request.clone(), allow.to_vec(), &|_| {}).await;
        let report = match result {
            Ok(report) => report,
            // The commit has passed the dry run, so the cause is the data, such as a backup in progress.
            Err(CloneError::Call(CallError::Rejected(status)))
                if status.code() == Code::FailedPrecondition =>
            {
                return Err(Failure::Status(CallError::Rejected(status)));
            }
            Err(CloneError::Call(error)) => return Err(error.into()),
            Err(CloneError::Scrub(reason)) => return Err(Failure::Rehearsal(reason)),
        };

        let (stack, commit) = (&self.target.name, &self.attempt.commit);
        let (elapsed, jobs) = (report.start_time, &report.jobs);
        tracing::info!(stack, commit, ?elapsed, ?jobs, "rehearsed commit");
        report.failure.map_or(Ok(()), |reason| Err(Failure::Rehearsal(reason)))
    }

    async fn report(&self, outcome: SyncOutcome, error: &str) -> Result<(), CallError> {
        let request = ReportStackSyncRequest {
            stack: self.target.name.clone(),
            attempt: Some(self.attempt.clone()),
            outcome: outcome.into(),
            error: error.to_owned(),
        };
        call!(self.client, report_stack_sync, request)?;
        Ok(())
    }
}

/// Blames the disk for a failed build if it is full. The build's error cannot show that, because a
/// `RUN` command that fails to write reports only its exit code.
async fn classify(error: DeployError, has_disk_space: &DiskCheck) -> Failure {
    if !matches!(error, DeployError::Build { .. }) {
        return Failure::Deploy(error);
    }

    let check = Arc::clone(has_disk_space);
    match tokio::task::spawn_blocking(move || check()).await {
        Ok(true) => Failure::Deploy(error),
        // The check is canceled only if the daemon is stopping, which is temporary too.
        Ok(false) | Err(_) => Failure::BuildWithoutSpace(error),
    }
}

fn is_rolled_back_since(service: &Service, time: UnixTime) -> bool {
    let is_rollback = matches!(
        service.update_state(),
        UpdateState::RollbackStarted | UpdateState::RollbackPaused | UpdateState::RollbackCompleted
    );
    let completed_at = service.update_status.as_ref().and_then(|status| status.completed_at);
    is_rollback && completed_at.is_none_or(|end| UnixTime::from(&end) > time)
}

#[cfg(test)]
mod tests {
    use swarm_access::error::ApiError;
    use swarm_client::image::ImageError;

    use super::*;

    #[test]
    fn denial_of_the_policy_carries_the_missing_permissions() {
        let missing = vec!["port=8080".to_owned(), "domain=shop.test".to_owned()];
        let denial = ApiError::MissingPermissions("denied".to_owned(), missing.clone());
        let failure = Failure::from(CallError::Rejected(denial.into()));

        assert!(!failure.is_temporary());
        assert_eq!(failure.missing_permissions(), missing);
    }

    #[tokio::test]
    async fn failed_step_is_retried_only_if_the_disk_is_full() {
        for has_space in [true, false] {
            let error = ImageError::Failed("the command returned a non-zero code".to_owned());
            let error = DeployError::Build { location: "compose.yaml".to_owned(), error };
            let check: DiskCheck = Arc::new(move || has_space);

            assert_eq!(classify(error, &check).await.is_temporary(), !has_space);
        }
    }
}
