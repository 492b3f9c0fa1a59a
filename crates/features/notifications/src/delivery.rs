//! Delivers the queue of each target in order, with exponential backoff. A failing target does not
//! delay the others. A heartbeat target instead receives a test at a fixed interval.

use std::sync::Arc;
use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::text::sanitize;
use swarm_api::time::UnixTime;
use swarm_api::{EventType, Notification, NotificationFormat, NotificationTarget};
use swarm_controller::changes::affects;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, View};

use crate::{NotificationSender, SendError};

/// Interval between the requests to a heartbeat URL.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Age after which a notification is dropped when an attempt fails.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// Maximum length of a stored error in bytes.
const MAX_ERROR_LEN: usize = 500;

/// The job that delivers the first pending notification of one target.
pub(crate) struct Delivery {
    pub store: Store,
    pub clock: Clock,
    pub sender: Arc<dyn NotificationSender>,
}

impl Controller for Delivery {
    type Input = Notification;
    const NAME: &'static str = "notification-delivery";
    const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);
    const CONCURRENCY: usize = swarm_api::limits::MAX_NOTIFICATION_TARGETS;

    fn is_relevant(change: &Change) -> bool {
        affects::<NotificationTarget>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<Notification> {
        let targets = view.all::<NotificationTarget>();
        targets.filter_map(|target| Some((target.id.clone(), next(target)?))).collect()
    }

    async fn run(&self, key: &str, notification: Notification) -> Result<Next, JobError> {
        let id = Id::new(key);
        let target = self.store.view().get::<NotificationTarget>(id).cloned();
        let Some(target) = target.filter(|target| next(target).as_ref() == Some(&notification))
        else {
            return Ok(Next::after(Self::MIN_RETRY_DELAY));
        };

        let result = self.sender.send(&target, &notification).await;

        let now = self.clock.now();
        let write = self.store.transact(now, |tx| {
            let Some(stored) = tx.view().get::<NotificationTarget>(id) else { return Ok(()) };
            match with_result(stored, &notification, &result, &self.clock) {
                Some(changed) => tx.update(changed),
                None => Ok(()),
            }
        });
        write.await?;

        if target.format() == NotificationFormat::Heartbeat {
            return Ok(Next::after(HEARTBEAT_INTERVAL));
        }
        match result {
            Err(SendError::Unavailable(_)) => Ok(Next::retry_within(Self::MAX_RETRY_DELAY)),
            Ok(()) | Err(SendError::Rejected(_)) => Ok(Next::on_change()),
        }
    }
}

/// Returns the notification that the target is to receive next.
fn next(target: &NotificationTarget) -> Option<Notification> {
    let is_heartbeat = target.format() == NotificationFormat::Heartbeat;
    target.pending.first().cloned().or_else(|| is_heartbeat.then(Notification::default))
}

/// Returns the target after a delivery attempt, or `None` if it is unchanged.
fn with_result(
    stored: &NotificationTarget,
    notification: &Notification,
    result: &Result<(), SendError>,
    clock: &Clock,
) -> Option<NotificationTarget> {
    let age = clock.retention_time().saturating_duration_since(
        notification.created_at.as_ref().map_or(UnixTime::EPOCH, UnixTime::from),
    );
    let is_test = notification.event() == EventType::Test;
    let is_retried = matches!(result, Err(SendError::Unavailable(_))) && !is_test && age < MAX_AGE;

    let mut target = stored.clone();
    match result {
        Ok(()) => {
            target.error.clear();
            target.delivered += 1;
            target.last_delivered_at = Some(clock.now().into());
        }
        Err(error) => {
            target.error = sanitize::error_message(error);
            sanitize::truncate_middle(&mut target.error, MAX_ERROR_LEN);
            if !is_retried && !is_test {
                target.dropped += 1;
            }
        }
    }
    if !is_retried {
        target.pending.retain(|pending| pending.id != notification.id);
    }

    (target != *stored).then_some(target)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn forward_step_of_the_clock_drops_no_notification() {
        let created_at = Some(UnixTime::from(SystemTime::now()).into());
        let notification = Notification {
            event: EventType::NodeDown.into(),
            created_at,
            ..Notification::default()
        };
        let target = NotificationTarget {
            pending: vec![notification.clone()],
            ..NotificationTarget::default()
        };
        let failure = Err(SendError::Unavailable("connection refused".into()));

        let clock = Clock::with_steps(|| SystemTime::now() + MAX_AGE * 2);
        assert_eq!(with_result(&target, &notification, &failure, &clock).unwrap().dropped, 1);

        clock.resume(Clock::system().checkpoint());
        assert_eq!(with_result(&target, &notification, &failure, &clock).unwrap().dropped, 0);
    }
}
