//! Formats current and historical resource usage of services and nodes as table cells.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::size::{format_binary, format_decimal};
use swarm_api::time::{to_nanos, to_proto, unix_nanos};
use swarm_rpc::{GetUsageRequest, GetUsageResponse, UsageSample, UsageSeries};

use crate::client::Client;
use crate::input::time::parse_since;
use crate::output::listing::ListFlags;
use crate::output::record::Record;

/// Width of a sparkline in characters.
const SPARKLINE_WIDTH: usize = 24;
/// Sparkline characters, from lowest to highest.
const SPARKLINE_BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Longest interval, in seconds, that the managers aggregate into one sample.
const MAX_SAMPLE_INTERVAL_SECS: i64 = 600;
/// Age in seconds at which a sample is no longer current. Nodes sample every five seconds.
const MAX_SAMPLE_AGE_SECS: i64 = 30;
/// Placeholder for a missing value.
const UNKNOWN: &str = "--";

// Options shared by the `stats` commands.
#[derive(Args, Debug)]
pub struct UsageFlags {
    /// Also show the mean, maximum and trend since a timestamp (e.g., 2026-01-02T15:04:05Z) or relative time (e.g., 3h).
    /// History is retained for one day and is reset when the leader changes
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    #[command(flatten)]
    pub list: ListFlags,
}

/// Usage samples and the requested time range.
pub struct Usage {
    pub data: GetUsageResponse,
    /// Start of the range as a Unix timestamp in seconds.
    start_secs: Option<i64>,
    /// End of the range as a Unix timestamp in seconds.
    end_secs: i64,
}

impl UsageFlags {
    /// Returns whether to show the history columns.
    pub fn has_history(&self) -> bool {
        self.since.is_some()
    }

    /// Fetches usage samples from the managers.
    pub async fn fetch(&self, client: &Client) -> Result<Usage> {
        let now = SystemTime::now();
        let since = self.since.as_deref().map(|text| parse_since(text, now)).transpose()?;
        let window = since.map(|since| {
            let nanos = unix_nanos(now).saturating_sub(to_nanos(&since));
            std::time::Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
        });
        let request = GetUsageRequest { window: window.map(to_proto), include_tasks: false };
        let data = match client.usage().get_usage(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => return Err(client.status_to_error(status).await),
        };
        // End the range at the newest sample, so that it follows the leader's clock instead of the local one.
        let samples = data.nodes.iter().chain(&data.services).flat_map(|series| &series.samples);
        let end_secs = samples.map(timestamp_secs).max().unwrap_or(0);
        let window = window.map(|window| i64::try_from(window.as_secs()).unwrap_or(i64::MAX));
        Ok(Usage {
            data,
            start_secs: window.map(|window| end_secs.saturating_sub(window)),
            end_secs,
        })
    }
}

fn timestamp_secs(sample: &UsageSample) -> i64 {
    sample.timestamp.map_or(0, |at| at.seconds)
}

impl Usage {
    /// Returns the table cells for the node or service `id` in `all_series`.
    pub fn cells(&self, all_series: &[UsageSeries], id: &str) -> Record {
        let samples = all_series
            .iter()
            .find(|series| series.id == id)
            .map_or(&[][..], |series| &series.samples);
        let current = samples
            .last()
            .filter(|last| timestamp_secs(last) + MAX_SAMPLE_AGE_SECS > self.end_secs);
        let cell = |format: &dyn Fn(&UsageSample) -> String| {
            current.map_or_else(|| UNKNOWN.to_owned(), format)
        };
        let cells = Record::new()
            .set("CPUPerc", cell(&|sample| format_cpu_percent(sample.nano_cpus as f64)))
            .set("MemUsage", cell(&|sample| format_binary(sample.memory_bytes)))
            .set(
                "NetIO",
                cell(&|sample| {
                    let [received, sent] = [sample.rx_rate, sample.tx_rate].map(format_decimal);
                    format!("{received}/s / {sent}/s")
                }),
            )
            .set(
                "Disk",
                cell(&|sample| {
                    let [used, total] = [sample.disk_bytes, sample.disk_total].map(format_decimal);
                    format!("{used} / {total}")
                }),
            );
        let Some(from) = self.start_secs else { return cells };
        let trend = |metric: fn(&UsageSample) -> u64| {
            Trend::from_samples(samples, metric, (from, self.end_secs))
        };
        let (cpus, memory) = (trend(|s| s.nano_cpus), trend(|s| s.memory_bytes));
        cells
            .set("CPUMeanMax", cpus.mean_and_max(format_cpu_percent))
            .set("CPUTrend", cpus.sparkline())
            .set("MemMeanMax", memory.mean_and_max(|bytes| format_binary(bytes as u64)))
            .set("MemTrend", memory.sparkline())
    }
}

/// Formats CPU usage as a percentage of one CPU, so two busy CPUs are 200%.
fn format_cpu_percent(nano_cpus: f64) -> String {
    format!("{:.2}%", nano_cpus / 1e7)
}

/// A metric over a time range, divided into equal buckets.
struct Trend {
    buckets: Vec<Option<f64>>,
    max: f64,
}

impl Trend {
    fn from_samples(
        samples: &[UsageSample],
        metric: fn(&UsageSample) -> u64,
        range: (i64, i64),
    ) -> Self {
        let (from, until) = range;
        let value = |sample: &UsageSample| metric(sample) as f64;
        let boundary = |bucket: usize| {
            let offset =
                i128::from(until.saturating_sub(from)) * bucket as i128 / SPARKLINE_WIDTH as i128;
            from.saturating_add(i64::try_from(offset).unwrap_or(i64::MAX))
        };
        let bucket = |bucket: usize| {
            let (start, end) = (boundary(bucket), boundary(bucket + 1));
            let in_bucket =
                samples.iter().filter(|s| timestamp_secs(s) > start && timestamp_secs(s) <= end);
            let values: Vec<f64> = in_bucket.map(value).collect();
            if !values.is_empty() {
                return Some(values.iter().sum::<f64>() / values.len() as f64);
            }
            let next = samples.iter().find(|sample| timestamp_secs(sample) > end)?;
            (timestamp_secs(next) - end < MAX_SAMPLE_INTERVAL_SECS).then(|| value(next))
        };
        let max = samples.iter().map(value).fold(0.0, f64::max);
        Self { buckets: (0..SPARKLINE_WIDTH).map(bucket).collect(), max }
    }

    /// Formats the mean and maximum.
    fn mean_and_max(&self, format: impl Fn(f64) -> String) -> String {
        let values: Vec<f64> = self.buckets.iter().copied().flatten().collect();
        if values.is_empty() {
            return UNKNOWN.to_owned();
        }
        let mean = values.iter().sum::<f64>() / values.len() as f64;
        format!("{} / {}", format(mean), format(self.max))
    }

    fn sparkline(&self) -> String {
        let highest = self.buckets.iter().flatten().copied().fold(0.0, f64::max);
        let height = |bucket: &Option<f64>| {
            let Some(value) = bucket else { return ' ' };
            let share = if highest > 0.0 { value / highest } else { 0.0 };
            SPARKLINE_BARS
                [((share * SPARKLINE_BARS.len() as f64) as usize).min(SPARKLINE_BARS.len() - 1)]
        };
        self.buckets.iter().map(height).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn sample(seconds: i64, percent: u64) -> UsageSample {
        let timestamp = Some(prost_types::Timestamp { seconds, nanos: 0 });
        UsageSample {
            timestamp,
            nano_cpus: percent * 10_000_000,
            memory_bytes: 1 << 20,
            ..Default::default()
        }
    }

    /// Returns the cells for a service with `samples` at time `until`.
    fn cells(samples: Vec<UsageSample>, start_secs: Option<i64>, end_secs: i64) -> Record {
        let all = [UsageSeries { id: "web".into(), samples }];
        Usage { data: GetUsageResponse::default(), start_secs, end_secs }.cells(&all, "web")
    }

    #[test]
    fn shows_only_recent_samples_as_current() {
        let now = cells(vec![sample(1000, 150)], None, 1000);
        assert_eq!((&now["CPUPerc"], &now["MemUsage"]), (&json!("150.00%"), &json!("1MiB")));
        assert_eq!((&now["NetIO"], &now["CPUMeanMax"]), (&json!("0B/s / 0B/s"), &Value::Null));
        assert_eq!(cells(vec![sample(900, 150)], None, 1000)["CPUPerc"], UNKNOWN);
        assert_eq!(cells(Vec::new(), Some(0), 1000)["CPUMeanMax"], UNKNOWN);
    }

    #[test]
    fn sparkline_has_gaps_only_without_data() {
        // Only the second half of the hour has data: ten-minute means, then one-minute samples.
        let means = [2400, 3000].map(|at| sample(at, 10));
        let samples = means.into_iter().chain((51..=60).map(|minute| sample(minute * 60, 80)));
        let row = cells(samples.collect(), Some(0), 3600);
        assert_eq!(
            row["CPUTrend"],
            format!("{}{}{}", " ".repeat(12), "▂".repeat(8), "█".repeat(4))
        );
        assert_eq!(row["CPUMeanMax"], "33.33% / 80.00%");
    }
}
