//! The job that scrubs the data of a clone. Until it has completed, the clone has no routes, and no
//! connection to anything outside it.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::container::mount::SHARING_LABEL;
use swarm_api::service_spec::Mode;
use swarm_api::stack::stack_clone::scrub_job;
use swarm_api::{
    Annotations, CloneScrub, Dependency, DependencyCondition, JobRun, NetworkRules,
    RestartCondition, RestartPolicy, RunState, Service, ServiceDeclaration, ServiceSpec, StackSpec,
    time,
};
use swarm_raft_store::View;
use swarm_rpc::RunOneOffRequest;

use crate::service::one_off;

/// A database can count as running shortly before it accepts connections.
const MAX_RETRIES: u64 = 2;
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Returns whether the job of the clone `stack` has completed.
pub fn is_complete(view: &View, stack: &str) -> bool {
    let run = view.by_name::<Service>(&scrub_job(stack)).and_then(Service::latest_run);
    run.map(JobRun::state) == Some(RunState::Complete)
}

/// Adds the job to `stack`, whose services are already isolated.
pub fn add_job(stack: &mut StackSpec, scrub: &CloneScrub) -> Result<(), ApiError> {
    let name = format!("{}_{}", stack.name, scrub.service);
    let has_name = |declared: &&ServiceDeclaration| declared.spec.iter().any(|s| s.name() == name);
    let Some(template) = stack.services.iter().find(has_name) else {
        return Err(ApiError::Invalid(format!(
            "cannot scrub with service {:?}: expected a service of the stack, without its prefix",
            scrub.service
        )));
    };
    if scrub.command.trim().is_empty() {
        return Err(ApiError::Invalid("the scrub command is empty".into()));
    }

    let specs = stack.services.iter().filter_map(|declared| declared.spec.as_ref());
    let mut spec = ServiceSpec {
        annotations: Some(Annotations { name: scrub_job(&stack.name), ..Annotations::default() }),
        depends_on: specs.filter_map(dependency_on).collect(),
        ..job_like(template.spec.clone(), &scrub.command)
    };
    let registry_auth = template.registry_auth.clone();

    // The policies of the services know nothing of the job.
    if let Some(policy) = &mut spec.network_policy {
        policy.egress = Some(NetworkRules { rules: vec![format!("stack={}", stack.name)] });
    }
    let policies =
        stack.services.iter_mut().filter_map(|s| s.spec.as_mut()?.network_policy.as_mut());
    for ingress in policies.filter_map(|policy| policy.ingress.as_mut()) {
        ingress.rules.push(format!("service={}", spec.name()));
    }

    let location = "scrub".to_owned();
    stack.services.push(ServiceDeclaration { spec: Some(spec), registry_auth, location });
    Ok(())
}

/// Returns an unnamed job that runs `command` with the settings of `template`.
fn job_like(template: Option<ServiceSpec>, command: &str) -> ServiceSpec {
    let service = Service { spec: template, ..Service::default() };
    let request = RunOneOffRequest {
        entrypoint: vec!["sh".into(), "-c".into()],
        args: vec![command.to_owned()],
        ..RunOneOffRequest::default()
    };
    let (no_task, no_name) = (None, "");
    let (mut job, _) =
        one_off::spec::derive(&View::default(), &service, no_task, no_name, &request);

    let task = job.task.get_or_insert_default();
    task.restart = Some(RestartPolicy {
        condition: RestartCondition::OnFailure.into(),
        delay: Some(time::to_proto(RETRY_DELAY)),
        max_attempts: MAX_RETRIES,
        window: None,
    });

    // A node starts a one-off task only once a client has attached to it.
    let container = task.container.get_or_insert_default();
    container.labels.remove(swarm_api::service::one_off::LABEL);

    // The job must run next to the only writer of a volume.
    for mount in &mut container.mounts {
        mount.volume_labels.remove(SHARING_LABEL);
    }

    job
}

/// The command needs the database, and the schema that the migrations leave.
fn dependency_on(spec: &ServiceSpec) -> Option<Dependency> {
    let condition = match spec.mode() {
        Mode::ReplicatedJob(_) => DependencyCondition::ServiceCompleted,
        Mode::Replicated(mode) if mode.replicas > 0 => DependencyCondition::ServiceHealthy,
        _ => return None,
    };
    let service = spec.name().to_owned();
    Some(Dependency { service, condition: condition.into(), ..Dependency::default() })
}
