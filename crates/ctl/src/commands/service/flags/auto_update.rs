//! Options for automatic image updates.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use swarm_api::text::duration;
use swarm_api::{AutoUpdate, ServiceSpec, time};

// Options that set `ServiceSpec::auto_update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct AutoUpdateFlags {
    /// Update the image automatically: "digest" follows its tag, a range such as "^1.2" follows new
    /// versions, and "off" stops
    #[arg(long, value_name = "POLICY")]
    auto_update: Option<String>,
    /// Time between checks for a new image (default: 5m)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    auto_update_interval: Option<Duration>,
}

impl AutoUpdateFlags {
    /// Applies the specified options to `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        let interval = spec.auto_update.as_ref().and_then(|policy| policy.interval);
        match self.auto_update.as_deref() {
            None => {}
            Some("off") => spec.auto_update = None,
            Some(text) => {
                let policy = AutoUpdate::parse(text).context("--auto-update")?;
                spec.auto_update =
                    Some(AutoUpdate { interval: interval.or(policy.interval), ..policy });
            }
        }

        if let Some(interval) = self.auto_update_interval {
            let policy = spec
                .auto_update
                .as_mut()
                .context("--auto-update-interval requires --auto-update")?;
            policy.interval = Some(time::to_proto(interval));
        }
        Ok(())
    }
}
