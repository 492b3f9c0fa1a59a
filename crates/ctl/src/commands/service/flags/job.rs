//! Job options: concurrency and schedule.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::{Concurrency, RestartCondition, Schedule, ServiceSpec, service_spec};

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
enum ConcurrencyFlag {
    /// Skip the new run
    Forbid,
    /// Allow concurrent runs
    Allow,
    /// Stop the previous run
    Replace,
}

// Job options for `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct JobFlags {
    /// Limit on a job's concurrent tasks (default: the value of --replicas)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_concurrent: Option<u64>,
    /// Run the job on a cron schedule, e.g. "*/5 * * * *" ("" removes the schedule)
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// Time zone of the schedule, e.g. Europe/Berlin (default: UTC)
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// Action when a scheduled run is due while a previous run is active (default: forbid)
    #[arg(long, value_enum, value_name = "POLICY")]
    concurrency: Option<ConcurrencyFlag>,
    /// Number of finished runs to retain for a scheduled job (default: 5)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    history: Option<u32>,
    /// Time after which a scheduled run is stopped and fails (default: 0s, for no limit)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    run_timeout: Option<Duration>,
}

impl JobFlags {
    /// Applies the specified options to `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        match (self.max_concurrent, &mut spec.mode) {
            (None, _) => {}
            (Some(max), Some(service_spec::Mode::ReplicatedJob(job))) => job.max_concurrent = max,
            (Some(_), _) => bail!("max-concurrent can only be used with replicated-job mode"),
        }

        let was_scheduled = spec.schedule.is_some();
        match &self.schedule {
            Some(cron) if cron.is_empty() => spec.schedule = None,
            Some(cron) => spec.schedule.get_or_insert_default().cron.clone_from(cron),
            None => {}
        }

        // The stored condition is the default for a job without a schedule, which retries forever.
        // The managers replace `Any` with the default for a scheduled one.
        if !was_scheduled
            && spec.schedule.is_some()
            && let Some(restart) = spec.task.as_mut().and_then(|task| task.restart.as_mut())
            && restart.condition() == RestartCondition::OnFailure
        {
            restart.set_condition(RestartCondition::Any);
        }
        self.apply_schedule_options(spec.schedule.as_mut())
    }

    fn apply_schedule_options(&self, schedule: Option<&mut Schedule>) -> Result<()> {
        let has_options = self.timezone.is_some()
            || self.concurrency.is_some()
            || self.history.is_some()
            || self.run_timeout.is_some();
        let Some(schedule) = schedule else {
            if has_options {
                bail!("--timezone, --concurrency, --history and --run-timeout require --schedule");
            }
            return Ok(());
        };

        if let Some(timezone) = &self.timezone {
            schedule.timezone.clone_from(timezone);
        }
        if let Some(concurrency) = self.concurrency {
            schedule.set_concurrency(match concurrency {
                ConcurrencyFlag::Forbid => Concurrency::Forbid,
                ConcurrencyFlag::Allow => Concurrency::Allow,
                ConcurrencyFlag::Replace => Concurrency::Replace,
            });
        }
        if let Some(limit) = self.run_timeout {
            schedule.timeout = (!limit.is_zero()).then(|| swarm_api::time::to_proto(limit));
        }
        schedule.history_limit = self.history.unwrap_or(schedule.history_limit);
        Ok(())
    }
}
