//! The rollbacks of a service that a user requests. The orchestrator starts the automatic ones, in
//! `orchestrate/update/outcome`.

pub(super) mod target;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_orchestrator::revision;
use swarm_raft_store::{Transaction, View};
use swarm_rpc::prelude::*;

use super::transition::start_job_run;
use super::{prepare_spec, protection};
use crate::context::ControlContext;
use crate::stack::replaced::Successors;

/// Rolls back to revision `revision_number`. If it is 0, swaps the current and previous specs; see
/// [`target`].
pub(super) fn roll_back(
    context: &ControlContext,
    tx: &Transaction,
    mut service: Service,
    revision_number: u64,
    now: UnixTime,
) -> Result<Service, ApiError> {
    let name = service.name();
    let target = match revision_number {
        0 => target::find(&service)?.clone(),
        _ => revision::restore_spec(&service, revision_number)
            .map_err(|reason| ApiError::Conflict(format!("service {name} {reason}")))?,
    };

    let target = without_losses(tx.view(), &service, target)?;

    // Secrets or networks referenced by the target spec may have been removed.
    let target = prepare_spec(context, tx.view(), Some(&service), target)?;

    service.previous_spec_version = service.spec_version;
    service.spec_version = service.version();
    // The tasks do not wait for dependencies, which were met when this spec ran before.
    service.dependencies_met_version = Some(service.spec_version);
    service.canary = None;
    revision::roll_back_spec(&mut service, target, now.into());

    if service.is_job() {
        if service.schedule().is_none() {
            start_job_run(&mut service, now);
        }
        service.job_status.get_or_insert_default().next_run_at = None;
        return Ok(service);
    }

    let target_note =
        if revision_number > 0 { format!(" to revision {revision_number}") } else { String::new() };
    let message = format!("manually requested rollback{target_note}");
    service.update_status = Some(UpdateStatus {
        state: UpdateState::RollbackStarted.into(),
        started_at: Some(now.into()),
        completed_at: None,
        reason: message.clone(),
        message,
        started_index: tx.view().version(),
        requests: None,
        resumes_when_ready: false,
    });
    Ok(service)
}

/// Returns the `target` of a rollback with the secrets that have replaced its own, and with the
/// protection of its volumes. Fails if the rollback would then have no effect.
fn without_losses(
    view: &View,
    service: &Service,
    target: ServiceSpec,
) -> Result<ServiceSpec, ApiError> {
    if protection::undoes_update(service, &target)
        && service.previous_spec.as_ref() == Some(&target)
    {
        return Ok(target);
    }

    let mut kept = target.clone();
    let mut successors = Successors::new(view, service.spec.iter());
    successors.apply(&mut kept)?;
    protection::keep(service, &mut kept);
    if kept == target || service.spec.as_ref() != Some(&kept) {
        return Ok(kept);
    }

    let reason = match successors.names.first() {
        Some(secret) => format!(
            "the replaced data of secret {secret}: to return to that, run 'swarmctl secret update \
             {secret} FILE', or 'swarmctl stack rollback' with --restore-secrets"
        ),
        None => "the protection of a volume, which a rollback keeps: update the service instead"
            .to_owned(),
    };
    Err(ApiError::Conflict(format!(
        "service {}: that revision differs only in {reason}",
        service.name()
    )))
}
