//! Time limits of a request, and the timer that enforces them.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use swarm_api::HttpMiddleware;
use tokio::time::{Instant, Sleep};

/// Upper limit for configured timeouts, so that a deadline cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Time limits of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// From the end of the request to the response headers.
    pub response: Duration,
    /// Without progress in the request body, until the response headers arrive.
    pub upload: Duration,
    /// Without progress in either direction, after the response headers.
    pub idle: Duration,
}

impl Timeouts {
    /// Defaults for ordinary requests.
    pub const REQUEST: Self = Self {
        response: Duration::from_secs(300),
        upload: Duration::from_secs(60),
        idle: Duration::from_secs(300),
    };

    /// Defaults for gRPC calls and tunnels, which are often silent for a long time.
    pub const STREAM: Self = Self {
        response: Duration::from_secs(3600),
        upload: Duration::from_secs(3600),
        idle: Duration::from_secs(3600),
    };

    /// Replaces the limits that a route sets.
    pub fn with_overrides(self, middleware: Option<&HttpMiddleware>) -> Self {
        let Some(middleware) = middleware else { return self };
        let response = limit(middleware.response_timeout.as_ref());
        let idle = limit(middleware.idle_timeout.as_ref());
        Self {
            response: response.unwrap_or(self.response),
            upload: idle.unwrap_or(self.upload),
            idle: idle.unwrap_or(self.idle),
        }
    }
}

fn limit(value: Option<&prost_types::Duration>) -> Option<Duration> {
    let duration = swarm_api::time::to_std(value?);
    (!duration.is_zero()).then(|| duration.min(MAX_TIMEOUT))
}

/// Reusable timer. It is allocated on first use, and a later deadline only updates an atomic value.
#[derive(Default)]
pub struct Timer(Option<Pin<Box<Sleep>>>);

impl Timer {
    /// Returns `Ready` once `deadline` has passed.
    pub fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let sleep = self.0.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if sleep.deadline() != deadline {
            sleep.as_mut().reset(deadline);
        }
        sleep.as_mut().poll(cx)
    }
}
