//! Formats current and historical resource usage of services and nodes as table cells.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::text::size::{format_binary, format_decimal};
use swarm_api::time::{to_nanos, unix_nanos};
use swarm_rpc::{GetUsageRequest, GetUsageResponse, HistorySeries, UsageSample, UsageSeries};

use crate::client::Client;
use crate::input::time::parse_since;
use crate::output;
use crate::output::listing::ListFlags;
use crate::output::record::Record;

/// Width of a sparkline in characters.
const SPARKLINE_WIDTH: usize = 24;
/// Sparkline characters, from lowest to highest.
const SPARKLINE_BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Age in seconds at which a sample is no longer current. Nodes sample every five seconds.
const MAX_SAMPLE_AGE_SECS: i64 = 30;
/// Placeholder for a missing value.
const UNKNOWN: &str = "--";

// Options shared by the `stats` commands.
#[derive(Args, Debug)]
pub struct UsageFlags {
    /// Also show the mean, maximum and trend since a timestamp (e.g., 2026-01-02T15:04:05Z) or
    /// relative time (e.g., 3h). History is retained for seven days
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    #[command(flatten)]
    pub list: ListFlags,
}

/// Usage samples and the requested time range.
pub struct Usage {
    pub data: GetUsageResponse,
    /// Earlier samples of the requested nodes or services.
    history: Vec<HistorySeries>,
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

    /// Fetches the current usage, and the history of the nodes or services with `ids`.
    pub async fn fetch(&self, client: &Client, ids: &[String]) -> Result<Usage> {
        let now = SystemTime::now();
        let since = self.since.as_deref().map(|text| parse_since(text, now)).transpose()?;

        let data = match client.usage().get_usage(GetUsageRequest::default()).await {
            Ok(response) => response.into_inner(),
            Err(status) => return Err(client.status_to_error(status).await),
        };

        // The range follows the leader's clock instead of the local one.
        let samples = data.nodes.iter().chain(&data.services).flat_map(|series| &series.samples);
        let end_secs = samples.map(timestamp_secs).max().unwrap_or(0);
        let Some(since) = since else {
            return Ok(Usage { data, history: Vec::new(), start_secs: None, end_secs });
        };

        let nanos = unix_nanos(now).saturating_sub(to_nanos(&since));
        let window = std::time::Duration::from_nanos(u64::try_from(nanos).unwrap_or(0));
        let history = client.usage_history(ids, window).await;
        let history = history.map_err(|error| client.convert_error(error))?;

        let end_secs = history.now.map_or(end_secs, |now| now.seconds);
        let start_secs = end_secs - i64::try_from(window.as_secs()).unwrap_or(0);
        if let Some(complete) = history.complete_since
            && complete.seconds > start_secs + 1
        {
            let time = output::format_time(complete.seconds);
            output::warning(format_args!("the history starts at {time}"));
        }
        Ok(Usage { data, history: history.series, start_secs: Some(start_secs), end_secs })
    }
}

fn timestamp_secs(sample: &UsageSample) -> i64 {
    sample.timestamp.map_or(0, |at| at.seconds)
}

impl Usage {
    /// Returns the table cells for the node or service `id` in `all_series`.
    pub fn cells(&self, all_series: &[UsageSeries], id: &str) -> Record {
        let series = all_series.iter().find(|series| series.id == id);
        let samples = series.map(|series| series.samples.as_slice()).unwrap_or_default();

        let cells = match samples.last() {
            Some(last) if timestamp_secs(last) + MAX_SAMPLE_AGE_SECS > self.end_secs => {
                current_cells(last)
            }
            _ => Record::new()
                .set("CPUPerc", UNKNOWN)
                .set("MemUsage", UNKNOWN)
                .set("NetIO", UNKNOWN)
                .set("Disk", UNKNOWN),
        };
        let Some(start_secs) = self.start_secs else { return cells };

        let history = self.history.iter().find(|series| series.id == id);
        let history = history.map(|series| series.samples.as_slice()).unwrap_or_default();
        let mut intervals = Vec::new();
        for sample in history {
            if let Some(usage) = sample.usage {
                let usage = UsageSample { timestamp: sample.timestamp, ..usage };
                intervals.push((usage, i64::from(sample.interval_seconds)));
            }
        }
        intervals.extend(samples.iter().map(|sample| (*sample, 0)));

        let range = (start_secs, self.end_secs);
        let cpus = Trend::from_samples(&intervals, |sample| sample.nano_cpus, range);
        let memory = Trend::from_samples(&intervals, |sample| sample.memory_bytes, range);
        cells
            .set("CPUMeanMax", cpus.mean_and_max(format_cpu_percent))
            .set("CPUTrend", cpus.sparkline())
            .set("MemMeanMax", memory.mean_and_max(|bytes| format_binary(bytes as u64)))
            .set("MemTrend", memory.sparkline())
    }
}

fn current_cells(sample: &UsageSample) -> Record {
    let received = format_decimal(sample.rx_rate);
    let sent = format_decimal(sample.tx_rate);
    let disk_used = format_decimal(sample.disk_bytes);
    let disk_total = format_decimal(sample.disk_total);

    Record::new()
        .set("CPUPerc", format_cpu_percent(sample.nano_cpus as f64))
        .set("MemUsage", format_binary(sample.memory_bytes))
        .set("NetIO", format!("{received}/s / {sent}/s"))
        .set("Disk", format!("{disk_used} / {disk_total}"))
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
    /// Each sample has the length of its interval in seconds.
    fn from_samples(
        samples: &[(UsageSample, i64)],
        metric: fn(&UsageSample) -> u64,
        range: (i64, i64),
    ) -> Self {
        let points: Vec<Point> = samples
            .iter()
            .map(|(sample, interval_secs)| Point {
                secs: timestamp_secs(sample),
                interval_secs: *interval_secs,
                value: metric(sample) as f64,
            })
            .collect();

        let mut buckets = Vec::new();
        for index in 0..SPARKLINE_WIDTH {
            let start = bucket_start(range, index);
            let end = bucket_start(range, index + 1);
            buckets.push(bucket_value(&points, start, end));
        }

        let max = points.iter().map(|point| point.value).fold(0.0, f64::max);
        Self { buckets, max }
    }

    /// Formats the mean and maximum.
    fn mean_and_max(&self, format: impl Fn(f64) -> String) -> String {
        let values: Vec<f64> = self.buckets.iter().copied().flatten().collect();
        match mean(&values) {
            Some(mean) => format!("{} / {}", format(mean), format(self.max)),
            None => UNKNOWN.to_owned(),
        }
    }

    fn sparkline(&self) -> String {
        let highest = self.buckets.iter().flatten().copied().fold(0.0, f64::max);

        let mut line = String::new();
        for bucket in &self.buckets {
            let Some(value) = bucket else {
                line.push(' ');
                continue;
            };

            let share = if highest > 0.0 { value / highest } else { 0.0 };
            let height = (share * SPARKLINE_BARS.len() as f64) as usize;
            line.push(SPARKLINE_BARS[height.min(SPARKLINE_BARS.len() - 1)]);
        }
        line
    }
}

/// The value of a metric during the interval that ends at a Unix time.
struct Point {
    secs: i64,
    interval_secs: i64,
    value: f64,
}

/// Returns the Unix time at which the bucket `index` of a range starts.
fn bucket_start((from, until): (i64, i64), index: usize) -> i64 {
    let length = i128::from(until.saturating_sub(from));
    let offset = length * index as i128 / SPARKLINE_WIDTH as i128;
    from.saturating_add(i64::try_from(offset).unwrap_or(i64::MAX))
}

/// Returns the mean of the points after `start` and up to `end`, or `None` if there is no data.
fn bucket_value(points: &[Point], start: i64, end: i64) -> Option<f64> {
    let values: Vec<f64> = points
        .iter()
        .filter(|point| point.secs > start && point.secs <= end)
        .map(|point| point.value)
        .collect();
    if !values.is_empty() {
        return mean(&values);
    }

    // An aggregated sample can span several buckets, so an empty bucket takes the next value if
    // its interval covers the bucket.
    let next = points.iter().find(|point| point.secs > end)?;
    (next.secs - end < next.interval_secs).then_some(next.value)
}

fn mean(values: &[f64]) -> Option<f64> {
    if values.is_empty() {
        return None;
    }
    Some(values.iter().sum::<f64>() / values.len() as f64)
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
        let current = samples.last().copied().into_iter().collect();
        let all = [UsageSeries { id: "web".into(), samples: current }];
        let earlier = samples.iter().rev().skip(1).rev().map(|usage| swarm_rpc::HistorySample {
            timestamp: usage.timestamp,
            interval_seconds: if timestamp_secs(usage) <= 3000 { 600 } else { 60 },
            usage: Some(*usage),
            ..Default::default()
        });
        let history = vec![HistorySeries { id: "web".into(), samples: earlier.collect() }];
        Usage { data: GetUsageResponse::default(), history, start_secs, end_secs }
            .cells(&all, "web")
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
