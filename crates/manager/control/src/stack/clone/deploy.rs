//! Creates a clone, or deploys an existing one again.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::snapshot_ref::Cause;
use swarm_api::stack::stack_clone::{Scrub, scrub_job};
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

use super::isolation::{Removed, describe};
use super::rename::Renaming;
use super::{check, declaration, plan, running, scrub, variables, volumes};
use crate::context::ControlContext;
use crate::operator;
use crate::operator::ownership::members;
use crate::service::image_access::image_rule;
use crate::stack::apply::apply_spec;
use crate::stack::revision;
use crate::stack::rotate::Phase;
use crate::stack::snapshot::{restore, take};
use crate::stack::writer::StackWriter;

/// The part of a deployment that only a clone has.
pub struct CloneChange {
    name: String,
    /// The state on which the change is based. `None` for a new clone.
    stored: Option<StackClone>,
    state: StackClone,
    /// The variables of a new clone.
    variables: BTreeMap<String, String>,
    /// ID of the snapshot with the data of a new clone.
    snapshot: Option<String>,
    warning: Option<String>,
}

/// Returns the name of the clone that `request` deploys, if it does.
pub fn target(view: &View, request: &ApplyStackRequest) -> Option<String> {
    if let Some(clone) = &request.clone_request {
        return Some(clone.name.clone());
    }
    let name = &request.spec.as_ref()?.name;
    super::find(view, name).map(|_| name.clone())
}

/// Deploys the clone `name`. Fails with [`ApiError::TakingSnapshot`] while its data is being copied.
pub async fn apply(
    context: &ControlContext,
    name: String,
    mut request: ApplyStackRequest,
    phase: Phase,
) -> Result<ApplyStackResponse, ApiError> {
    let view = context.view().await?;
    let requested = request.clone_request.take().map(|clone| clone.spec.unwrap_or_default());
    let has_new_options = requested.is_some();
    let scrub = requested.as_ref().and_then(|spec| spec.scrub.clone());

    let stored = super::find(&view, &name).cloned();
    let state = decide_state(context, &view, &name, stored.as_ref(), requested)?;
    let source_view = if state.is_rehearsal() {
        rehearse_on_source(context, &view, state.source(), std::mem::take(&mut request)).await?
    } else {
        view.clone()
    };

    let mut spec = select_spec(&source_view, &name, state.source(), request.spec.take())?;
    let removed = declaration::derive(&source_view, &name, &state, &mut spec)?;
    if let Some(scrub) = scrub.filter(|_| state.scrub() == Scrub::Pending) {
        scrub::add_job(&mut spec, &scrub)?;
    }
    request.spec = Some(spec);
    // A service that stays would keep the allowances of an earlier request.
    request.prune |= has_new_options;

    let context = context_in_clone(context, &source_view, &name, &state, stored.is_none())?;
    let mut change = CloneChange {
        variables: variables::inherited(&source_view, state.source()),
        warning: warn_about(removed, &state),
        snapshot: None,
        name,
        stored,
        state,
    };

    let source = change.state.source().to_owned();
    if change.stored.is_none() && !context.is_simulation && volumes::has_data(&view, &source) {
        // A request that is rejected anyway must not pause the source.
        apply_spec(&context.for_simulation(&view), request.clone(), phase, Some(&change)).await?;
        change.snapshot = Some(take::take(&context.as_admin(), &source, Cause::Clone).await?);
    }
    apply_spec(&context, request, phase, Some(&change)).await
}

fn warn_about(mut removed: Vec<Removed>, state: &StackClone) -> Option<String> {
    let mut flag = "--allow";
    // No rehearsal needs routes, ports, schedules or backups.
    if state.is_rehearsal() {
        removed.retain(Removed::affects_start);
        flag = "--rehearse-allow";
    }
    (!removed.is_empty()).then(|| format!("left out of the clone: {}", describe(&removed, flag)))
}

fn decide_state(
    context: &ControlContext,
    view: &View,
    name: &str,
    stored: Option<&StackClone>,
    requested: Option<CloneSpec>,
) -> Result<StackClone, ApiError> {
    let (client, now) = (context.client.as_ref(), context.clock.now());
    let Some(stored) = stored else {
        let Some(requested) = requested else {
            return Err(ApiError::StackChanged(name.to_owned()));
        };
        return plan::for_new(view, client, name, requested, now);
    };

    operator::check_stack(client, name)?;
    // Each deployment can take secrets and services from the source, so the permission must still exist.
    if stored.is_rehearsal() {
        operator::check_stack(client, stored.source())?;
    } else {
        plan::find_parent(view, client, name, stored.source())?;
    }
    plan::for_update(view, name, stored, requested, now)
}

/// Returns a copy of the cluster's state in which `request` was deployed to `source`. The rehearsal
/// therefore has the services, secrets and errors that the real deployment would have.
async fn rehearse_on_source(
    context: &ControlContext,
    view: &View,
    source: &str,
    request: ApplyStackRequest,
) -> Result<View, ApiError> {
    if request.spec.as_ref().is_none_or(|spec| spec.name != source) {
        return Err(ApiError::Invalid(format!("a rehearsal needs a deployment of stack {source}")));
    }

    let simulated = context.for_simulation(view);
    let no_clone = None;
    apply_spec(&simulated, request, Phase::Deploy, no_clone).await?;
    Ok(simulated.store.view())
}

fn select_spec(
    view: &View,
    name: &str,
    source: &str,
    requested: Option<StackSpec>,
) -> Result<StackSpec, ApiError> {
    match requested {
        None => Ok(running::spec(view, source)),
        Some(spec) if spec.name == name || spec.name == source => Ok(spec),
        Some(spec) => Err(ApiError::Invalid(format!(
            "the spec is for stack {}: expected {name} or {source}",
            spec.name
        ))),
    }
}

/// Returns the context in which the caller may write the clone, and may use the images of its source.
fn context_in_clone(
    context: &ControlContext,
    view: &View,
    name: &str,
    state: &StackClone,
    is_new: bool,
) -> Result<ControlContext, ApiError> {
    let mut context = context.clone();
    // The source has already accepted the effects of its specs, and a new copy has no writes to lose.
    context.acceptance.is_unconditional |= is_new;

    if let Some(client) = &mut context.client {
        client.adopt_clone(name, &state.parent);
        let rule = image_rule(view)?;
        let images = running::trusted_images(view, state.source());
        client.images.extend(images.iter().map(|image| rule.permission_for(image).value));
    }
    Ok(context)
}

impl CloneChange {
    fn renaming(&self) -> Renaming<'_> {
        Renaming { from: self.state.source(), to: &self.name }
    }

    /// Returns whether this deployment lets the scrubbed clone serve.
    fn ends_scrub(&self) -> bool {
        let was_pending = self.stored.as_ref().is_some_and(|old| old.scrub() == Scrub::Pending);
        was_pending && self.state.scrub() == Scrub::Done
    }

    /// Stores the state and the volumes. Must precede the services, whose policy depends on the state.
    pub fn begin(&self, writer: &mut StackWriter<'_>) -> Result<(), ApiError> {
        let view = writer.tx.view().clone();
        if super::find(&view, &self.name) != self.stored.as_ref() {
            return Err(ApiError::StackChanged(self.name.clone()));
        }
        writer.warnings.extend(self.warning.clone());

        if let Some(stack) = view.by_name::<Stack>(&self.name).filter(|_| self.stored.is_some()) {
            let job = view.by_name::<Service>(&scrub_job(&self.name));
            if let Some(job) = job.filter(|_| self.ends_scrub()) {
                writer.tx.remove::<Service>(job.id())?;
            }
            return Ok(writer
                .tx
                .update(Stack { clone_state: Some(self.state.clone()), ..stack.clone() })?);
        }

        // The copy has taken time, in which the name may have been used.
        plan::check_unused(&view, &self.name, self.state.source(), &self.state.parent)?;
        let captured_at = volumes::create(writer, self.renaming(), self.snapshot.as_deref())?;
        let stack = Stack {
            clone_state: Some(StackClone {
                captured_at: Some(captured_at.into()),
                ..self.state.clone()
            }),
            variables: Some(StackVariables {
                values: self.variables.clone(),
                ..Default::default()
            }),
            ..revision::new_stack(writer.new_id(), &self.name)
        };
        Ok(writer.tx.create(stack)?)
    }

    /// Completes the deployment after its services have been written.
    pub fn finish(&self, writer: &mut StackWriter<'_>) -> Result<(), ApiError> {
        self.keep_image_restrictions(writer)?;
        if self.stored.is_none() {
            return volumes::check_complete(writer.tx.view(), self.renaming());
        }

        // A task may have read the data before it was scrubbed.
        if self.ends_scrub() {
            restore::stop_tasks(writer.tx, &self.name, "restarted after the scrub")?;
            for service in &mut writer.services {
                service.action.get_or_insert(ChangeAction::Updated.into());
            }
        }
        self.discard_previous_specs(writer)
    }

    /// An admin who clones a stack has not selected its images, and must not lift their restrictions.
    fn keep_image_restrictions(&self, writer: &mut StackWriter<'_>) -> Result<(), ApiError> {
        let view = writer.tx.view().clone();
        for stored in members::<Service>(&view, &self.name) {
            let mut service = stored.clone();
            for image in stored.container().into_iter().flat_map(ContainerSpec::images) {
                let mut originals = members::<Service>(&view, self.state.source());
                if let Some(access) = originals.find_map(|other| other.image_access.get(image)) {
                    service.image_access.entry(image.to_owned()).or_insert(*access);
                }
            }
            if service != *stored {
                writer.tx.update(service)?;
            }
        }
        Ok(())
    }

    /// The orchestrator restores a previous spec without any check, so it must fit the current options.
    fn discard_previous_specs(&self, writer: &mut StackWriter<'_>) -> Result<(), ApiError> {
        let view = writer.tx.view().clone();
        for service in members::<Service>(&view, &self.name) {
            let previous = Service { spec: service.previous_spec.clone(), ..Service::default() };
            if check::check_service(&view, &previous).is_err() {
                writer.tx.update(Service { previous_spec: None, ..service.clone() })?;
            }
        }
        Ok(())
    }
}
