//! Notification target handlers. The `queue` and `delivery` modules fill and empty the queues.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::limits::{MAX_NOTIFICATION_TARGETS, MAX_PENDING_NOTIFICATIONS};
use swarm_api::object::Stored;
use swarm_control::context::ControlContext;
use swarm_control::redact;
use swarm_problem::{Checks, Depth};
use swarm_raft_store::{Action, Subscription, View};
use swarm_rpc::prelude::*;

use crate::email;
use crate::finding::Finding;

/// Time allowed for a test, which may have to wait for one delivery in progress.
const TEST_TIMEOUT: Duration = Duration::from_secs(25);

pub(crate) async fn create(
    context: &ControlContext,
    checks: &Checks<View>,
    request: CreateNotificationTargetRequest,
) -> Result<CreateNotificationTargetResponse, ApiError> {
    let mut target = new_target(context.nth_new_id(0), request)?;

    // The target learns of the problems that still exist, but not of past events.
    let view = context.view().await?;
    let report = checks.run(&view, context.clock.now(), Depth::Checks).await;
    let events = report.problems.iter().map(Finding::new).filter(Finding::is_event);
    let fingerprints: BTreeSet<u64> = events.map(|event| event.fingerprint).collect();
    target.known_events = fingerprints.into_iter().collect();

    let name = target.name();
    let commit = context.write_idempotent(|tx| {
        if tx.view().by_name::<NotificationTarget>(name).is_some() {
            return Err(ApiError::AlreadyExists(format!(
                "notification target {name} already exists"
            )));
        }
        if tx.view().count::<NotificationTarget>() >= MAX_NOTIFICATION_TARGETS {
            return Err(ApiError::Conflict(format!(
                "cannot create notification target {name}: the limit is {MAX_NOTIFICATION_TARGETS}"
            )));
        }
        Ok(tx.create(target.clone())?)
    });
    commit.await?;
    Ok(CreateNotificationTargetResponse { id: target.id })
}

fn new_target(
    id: String,
    request: CreateNotificationTargetRequest,
) -> Result<NotificationTarget, ApiError> {
    let CreateNotificationTargetRequest { name, endpoint, format, mut events } = request;
    name::validate_secret_or_config(&name).map_err(|error| ApiError::Invalid(error.to_string()))?;

    events.sort_unstable();
    events.dedup();
    let groups = EventType::GROUPS.map(|(group, _)| i32::from(group));
    let are_events_known = events.iter().all(|event| groups.contains(event));
    let known_format = NotificationFormat::try_from(format).ok().filter(|_| are_events_known);
    let Some(known_format) = known_format else {
        return Err(ApiError::Invalid("unknown notification event type or format".into()));
    };
    if known_format == NotificationFormat::Heartbeat && !events.is_empty() {
        return Err(ApiError::Invalid("a heartbeat has no events: omit them".into()));
    }
    let origin = check_endpoint(&endpoint.clone().unwrap_or_default(), known_format)?;

    let annotations = Some(Annotations { name, ..Annotations::default() });
    Ok(NotificationTarget {
        id,
        annotations,
        endpoint,
        origin,
        format,
        events,
        ..Default::default()
    })
}

/// Rejects the settings that `format` lacks or would ignore. Returns the origin of the URL.
fn check_endpoint(
    endpoint: &WebhookEndpoint,
    format: NotificationFormat,
) -> Result<String, ApiError> {
    let invalid = |message: &str| Err(ApiError::Invalid(message.to_owned()));
    let is_email = format == NotificationFormat::Email;

    match &endpoint.email {
        Some(settings) if is_email => {
            email::validate(settings).map_err(|error| ApiError::Invalid(error.to_string()))?;
        }
        Some(_) => return invalid("addresses and a user require the payload email"),
        None if is_email || endpoint.mail_server().is_ok() => {
            return invalid(
                "an email needs a sender and at least one recipient: set --from and --to",
            );
        }
        None => {}
    }
    if (is_email || format == NotificationFormat::Heartbeat) && !endpoint.signing_secret.is_empty()
    {
        return invalid("only webhooks are signed: omit the signing secret");
    }
    endpoint.validate().map_err(|error| ApiError::Invalid(error.to_string()))
}

pub(crate) async fn list(
    context: &ControlContext,
    _: ListNotificationTargetsRequest,
) -> Result<ListNotificationTargetsResponse, ApiError> {
    let view = context.view().await?;
    let mut targets: Vec<_> = view.all().map(redact::notification_target).collect();
    targets.sort_by(|a, b| a.name().cmp(b.name()));
    Ok(ListNotificationTargetsResponse { targets })
}

pub(crate) async fn remove(
    context: &ControlContext,
    request: RemoveNotificationTargetRequest,
) -> Result<RemoveNotificationTargetResponse, ApiError> {
    let commit = context.write_idempotent(|tx| {
        let id = tx.view().resolve::<NotificationTarget>(&request.target)?.id().to_owned();
        Ok(tx.remove::<NotificationTarget>(&id)?)
    });
    commit.await.map(|_| RemoveNotificationTargetResponse {})
}

/// Puts a test notification at the front of the queue, and waits for the result of its delivery.
pub(crate) async fn test(
    context: &ControlContext,
    request: TestNotificationTargetRequest,
) -> Result<TestNotificationTargetResponse, ApiError> {
    let id = id::random_id();
    let mut commits = context.store.subscribe();

    let commit = context.write(|tx| {
        let mut target = tx.view().resolve::<NotificationTarget>(&request.target)?.clone();
        // A full queue has space for one test.
        if target.pending.len() > MAX_PENDING_NOTIFICATIONS {
            return Err(ApiError::Conflict("another test is in progress".into()));
        }

        let notification = Notification {
            id: id.clone(),
            event: EventType::Test.into(),
            created_at: Some(context.clock.now().into()),
            kind: NotificationTarget::NOUN.into(),
            name: target.name().into(),
            message: "this is a test".into(),
            ..Notification::default()
        };
        target.pending.insert(0, notification);
        Ok(tx.update(target)?)
    });
    commit.await?;

    let error = match tokio::time::timeout(TEST_TIMEOUT, wait_for_attempt(&mut commits, &id)).await
    {
        Ok(Some(error)) => error,
        Ok(None) | Err(_) => "the result is unknown".into(),
    };
    if error.is_empty() {
        return Ok(TestNotificationTargetResponse {});
    }
    Err(ApiError::Conflict(format!("failed to notify {}: {error}", request.target)))
}

/// Waits until notification `id` leaves its queue. Returns the error of the attempt, or `None` if
/// it was not observed.
async fn wait_for_attempt(commits: &mut Subscription, id: &str) -> Option<String> {
    loop {
        let commit = commits.next().await.ok()?;
        for change in &commit.changes {
            let Some(new) = change.object::<NotificationTarget>() else { continue };
            if !change.old().is_some_and(|old| is_pending(old, id)) {
                continue;
            }

            if change.action == Action::Removed {
                return None;
            }
            if !is_pending(new, id) {
                return Some(new.error.clone());
            }
        }
    }
}

fn is_pending(target: &NotificationTarget, id: &str) -> bool {
    target.pending.iter().any(|notification| notification.id == id)
}
