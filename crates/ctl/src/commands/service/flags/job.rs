//! Job options: concurrency and schedule.

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::{Concurrency, Schedule, ServiceSpec, service_spec};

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
}

impl JobFlags {
    /// Applies the specified options to `spec`.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        match (self.max_concurrent, &mut spec.mode) {
            (None, _) => {}
            (Some(max), Some(service_spec::Mode::ReplicatedJob(job))) => job.max_concurrent = max,
            (Some(_), _) => bail!("max-concurrent can only be used with replicated-job mode"),
        }

        match &self.schedule {
            Some(cron) if cron.is_empty() => spec.schedule = None,
            Some(cron) => spec.schedule.get_or_insert_default().cron.clone_from(cron),
            None => {}
        }
        self.apply_schedule_options(spec.schedule.as_mut())
    }

    fn apply_schedule_options(&self, schedule: Option<&mut Schedule>) -> Result<()> {
        let has_options =
            self.timezone.is_some() || self.concurrency.is_some() || self.history.is_some();
        let Some(schedule) = schedule else {
            if has_options {
                bail!("--timezone, --concurrency and --history require --schedule");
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
        schedule.history_limit = self.history.unwrap_or(schedule.history_limit);
        Ok(())
    }
}
