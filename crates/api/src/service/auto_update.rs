//! Automatic image updates: validation of the policy, and the relation between a service's declared
//! and running images.
//!
//! An automatically selected image is runtime state, like an autoscaled replica count: it is not
//! drift, and deploying the same declaration again keeps it. See `docs/design/stacks.md`.

mod version;

use std::time::Duration;

use swarm_reference::ImageRef;

pub use version::{TagVersion, VersionRange};

use crate::generated::{AutoUpdate, AutoUpdateStatus, Platform, Service, ServiceSpec, UpdateState};
use crate::text::duration;
use crate::time;

/// Time between checks if the policy does not specify one.
pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(300);
/// Minimum time between checks.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum time between checks.
const MAX_INTERVAL: Duration = Duration::from_secs(30 * 24 * 3600);
/// Name of the policy that follows the digest of a tag.
pub const DIGEST: &str = "digest";

/// Error returned for an invalid policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AutoUpdateError {
    #[error(
        "invalid version range {0:?}: expected \"digest\" or a range such as ^1.2, ~1.2.3 or 1.x"
    )]
    Range(String),
    #[error("invalid auto-update interval {0}: expected 5s to 720h")]
    Interval(String),
    #[error("auto-update requires an image with a tag, not {0}")]
    Untagged(String),
    #[error("a version range requires an image tag such as 1.2.3 or 1.2-alpine, not {0:?}")]
    NotAVersion(String),
    #[error("auto-update cannot be used with a job that has no schedule")]
    UnscheduledJob,
}

impl AutoUpdate {
    /// Creates a policy from `digest` or a version range.
    pub fn parse(text: &str) -> Result<Self, AutoUpdateError> {
        let mut semver = String::new();
        if text != DIGEST {
            text.parse::<VersionRange>()?;
            semver = text.to_owned();
        }
        Ok(Self { semver, interval: Some(time::to_proto(DEFAULT_INTERVAL)) })
    }

    /// Returns the time between checks.
    pub fn period(&self) -> Duration {
        time::to_std_or(self.interval.as_ref(), DEFAULT_INTERVAL)
    }

    /// Returns the version range, or `None` if the policy follows a digest.
    pub fn range(&self) -> Result<Option<VersionRange>, AutoUpdateError> {
        if self.semver.is_empty() {
            return Ok(None);
        }
        self.semver.parse().map(Some)
    }

    /// Describes the policy, such as "^1.2, every 5m0s".
    pub fn describe(&self) -> String {
        let subject = if self.semver.is_empty() { DIGEST } else { &self.semver };
        format!("{subject}, every {}", duration::format(self.period()))
    }
}

/// Validates the policy of a spec, if it has one. Syntax errors in the image reference are left to
/// the caller.
pub fn validate(spec: &ServiceSpec) -> Result<(), AutoUpdateError> {
    let Some(policy) = &spec.auto_update else { return Ok(()) };
    if !(MIN_INTERVAL..=MAX_INTERVAL).contains(&policy.period()) {
        return Err(AutoUpdateError::Interval(duration::format(policy.period())));
    }
    if spec.is_job() && spec.schedule.is_none() {
        return Err(AutoUpdateError::UnscheduledJob);
    }

    let range = policy.range()?;
    let name = image(spec);
    let Ok(reference) = ImageRef::parse(name) else { return Ok(()) };
    let has_only_digest = reference.tag.is_none() && reference.digest.is_some();
    if swarm_reference::is_image_id(name) || has_only_digest {
        return Err(AutoUpdateError::Untagged(name.to_owned()));
    }

    let tag = reference.tag.as_deref().unwrap_or("latest");
    if range.is_some() && TagVersion::parse(tag).is_none() {
        return Err(AutoUpdateError::NotAVersion(tag.to_owned()));
    }
    Ok(())
}

/// Returns the image reference of a spec.
pub fn image(spec: &ServiceSpec) -> &str {
    spec.container().map_or("", |container| &container.image)
}

/// Returns the platforms to which the image restricts a spec.
pub fn platforms(spec: &ServiceSpec) -> Vec<Platform> {
    let placement = spec.task.as_ref().and_then(|task| task.placement.as_ref());
    placement.map(|placement| placement.platforms.clone()).unwrap_or_default()
}

/// Sets the image of a spec and the platforms that it supports.
pub fn set_image(spec: &mut ServiceSpec, image: &str, platforms: Vec<Platform>) {
    let task = spec.task.get_or_insert_default();
    image.clone_into(&mut task.container.get_or_insert_default().image);
    if !platforms.is_empty() || task.placement.is_some() {
        task.placement.get_or_insert_default().platforms = platforms;
    }
}

impl Service {
    /// Returns the policy for automatic image updates.
    pub fn auto_update(&self) -> Option<&AutoUpdate> {
        self.spec.as_ref()?.auto_update.as_ref()
    }

    /// Returns the error of the last check for a new image.
    pub fn auto_update_error(&self) -> Option<&str> {
        let status = self.auto_update().and(self.auto_update_status.as_ref())?;
        Some(status.error.as_str()).filter(|error| !error.is_empty())
    }

    /// Returns the record of the last automatic update if the current image results from it or from
    /// its rollback.
    pub fn last_auto_update(&self) -> Option<&AutoUpdateStatus> {
        let status = self.auto_update().and(self.auto_update_status.as_ref())?;
        let current = image(self.spec.as_ref()?);
        (current == status.image || current == status.previous_image).then_some(status)
    }

    /// Returns the image that the service was last rolled back from. It is not deployed
    /// automatically.
    pub fn rolled_back_image(&self) -> Option<&str> {
        use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
        let current = image(self.spec.as_ref()?);
        let is_rollback =
            matches!(self.update_state(), RollbackStarted | RollbackPaused | RollbackCompleted);
        if is_rollback
            && let Some(replaced) = self.history.last().and_then(|revision| revision.spec.as_ref())
            && image(replaced) != current
        {
            return Some(image(replaced));
        }

        // The service runs the image that preceded the last automatic update.
        let automatic = self.last_auto_update()?.image.as_str();
        (automatic != current).then_some(automatic)
    }

    /// Replaces the image of `desired` with the automatically selected one, unless it declares a
    /// new image or range.
    pub fn keep_auto_updated_image(&self, desired: &mut ServiceSpec) {
        let (Some(status), Some(current)) = (self.last_auto_update(), &self.spec) else { return };
        let Ok(requested) = ImageRef::parse(image(desired)) else { return };
        let Ok(declared) = ImageRef::parse(&status.declared_image) else { return };

        let desired_range = desired.auto_update.as_ref().map(|policy| &policy.semver);
        let current_range = current.auto_update.as_ref().map(|policy| &policy.semver);
        if desired_range != current_range || requested.tagged_name() != declared.tagged_name() {
            return;
        }

        // Clients resolve the declared tag on each deployment, so a new digest does not mean that
        // the user changed anything. If the service has moved from `1.2` to `1.3`, a rebuilt `1.2`
        // must not downgrade it. The digest therefore counts only while the service runs the
        // declared tag.
        let runs_declared_tag =
            ImageRef::parse(image(current)).is_ok_and(|running| running.tag == declared.tag);
        let is_new_digest = requested.digest.is_some()
            && requested.digest != declared.digest
            && image(desired) != status.image;
        if runs_declared_tag && is_new_digest {
            return;
        }

        set_image(desired, image(current), platforms(current));
    }
}
