//! Flags for jobs: how many tasks run at a time, and the schedule.

use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::{Concurrency, Schedule, ServiceSpec, service_spec};

#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
enum ConcurrencyFlag {
    /// The new run is left out
    Forbid,
    /// Both go on
    Allow,
    /// The earlier run is ended
    Replace,
}

/// Flags of both commands.
#[derive(Args, Debug, Default, PartialEq)]
pub struct JobFlags {
    /// Tasks of a replicated job that may run at the same time (all)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_concurrent: Option<u64>,
    /// When a job runs by itself, as cron has it: "*/5 * * * *"; "" for no more
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin (UTC)
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// When a scheduled run is due and an earlier one goes on (forbid)
    #[arg(long, value_enum, value_name = "POLICY")]
    concurrency: Option<ConcurrencyFlag>,
    /// Ended runs of a scheduled job that are kept (5)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    history: Option<u32>,
}

impl JobFlags {
    /// Writes the given flags into `spec`.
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
                bail!("--timezone, --concurrency and --history need --schedule");
            }
            return Ok(());
        };
        if let Some(timezone) = &self.timezone {
            schedule.timezone.clone_from(timezone);
        }
        if let Some(concurrency) = self.concurrency {
            schedule.concurrency = match concurrency {
                ConcurrencyFlag::Forbid => Concurrency::Forbid,
                ConcurrencyFlag::Allow => Concurrency::Allow,
                ConcurrencyFlag::Replace => Concurrency::Replace,
            }
            .into();
        }
        schedule.history_limit = self.history.unwrap_or(schedule.history_limit);
        Ok(())
    }
}
