//! Renders time series as SVG charts. This module has no side effects.

use maud::{Html, html};
use serde::Deserialize;
use swarm_rpc::HistorySample;

use crate::view::format::format_size;

/// Chart size in SVG user units.
const WIDTH: f64 = 1440.0;
const HEIGHT: f64 = 100.0;
/// Maximum number of points per chart. More points would not be distinguishable.
const MAX_POINTS: i64 = 120;
/// Time between the intervals of two samples, in seconds, above which a gap is drawn.
const GAP_SECONDS: i64 = 30;
/// Minimum distance between the labels of two marks, in percent of the width.
const MIN_LABEL_DISTANCE: f64 = 8.0;
const NANOS_PER_CPU: f64 = 1e9;

/// Time range of a chart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub enum Range {
    #[serde(rename = "10m")]
    TenMinutes,
    #[default]
    #[serde(rename = "1h")]
    Hour,
    #[serde(rename = "3h")]
    ThreeHours,
    #[serde(rename = "24h")]
    Day,
    #[serde(rename = "7d")]
    Week,
}

impl Range {
    /// Returns the length of the range.
    pub fn seconds(self) -> i64 {
        match self {
            Self::TenMinutes => 600,
            Self::Hour => 3600,
            Self::ThreeHours => 3 * 3600,
            Self::Day => 24 * 3600,
            Self::Week => 7 * 24 * 3600,
        }
    }

    /// Returns the labels of the start and the middle of the time axis.
    fn ticks(self) -> [&'static str; 2] {
        match self {
            Self::TenMinutes => ["−10 min", "−5 min"],
            Self::Hour => ["−60 min", "−30 min"],
            Self::ThreeHours => ["−3 h", "−1.5 h"],
            Self::Day => ["−24 h", "−12 h"],
            Self::Week => ["−7 d", "−3.5 d"],
        }
    }
}

/// Renders the control that selects the range of all charts on the page.
pub fn range_selector() -> Html {
    html! {
        select #range aria-label="Time range" {
            option value="10m" { "Last 10 minutes" }
            option value="1h" selected { "Last hour" }
            option value="3h" { "Last 3 hours" }
            option value="24h" { "Last 24 hours" }
            option value="7d" { "Last 7 days" }
        }
    }
}

/// The time axis of a chart.
#[derive(Debug, Clone, Copy)]
pub struct TimeAxis {
    pub range: Range,
    /// Unix time of the right edge, in seconds.
    pub end: i64,
}

impl TimeAxis {
    /// Returns the Unix time of the left edge, in seconds.
    pub fn start(self) -> i64 {
        self.end - self.range.seconds()
    }

    /// Returns the position of a Unix time, from 0 at the left edge to 1 at the right one.
    fn position(self, at: i64) -> f64 {
        (at - self.start()) as f64 / self.range.seconds() as f64
    }
}

/// Unit of a chart's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// CPU usage in nano-CPUs.
    Cpus,
    Bytes,
    /// Bytes per second.
    Rate,
    /// Thousandths of a request per second.
    Requests,
    Microseconds,
    /// A number of occurrences, which add up over time.
    Count,
}

impl Unit {
    fn format(self, value: u64) -> String {
        match self {
            Self::Cpus => format!("{} CPU", (value as f64 / NANOS_PER_CPU * 1e3).round() / 1e3),
            Self::Bytes => format_size(value),
            Self::Rate => format!("{}/s", format_size(value)),
            Self::Requests if value >= 10_000 => format!("{}/s", value / 1000),
            Self::Requests => format!("{}/s", (value as f64 / 10.0).round() / 100.0),
            Self::Microseconds if value >= 1_000_000 => format!("{:.1} s", value as f64 / 1e6),
            Self::Microseconds => format!("{} ms", (value as f64 / 100.0).round() / 10.0),
            Self::Count => value.to_string(),
        }
    }

    /// Returns a round value that is at least `peak`. The minimum keeps the noise of an idle
    /// service from filling the chart.
    fn axis_limit(self, peak: u64) -> u64 {
        let minimum = match self {
            Self::Cpus => 10_000_000,
            Self::Count => 2,
            Self::Bytes | Self::Rate | Self::Requests | Self::Microseconds => 1000,
        };
        let peak = peak.max(minimum);
        let magnitude = 10_u64.pow(peak.ilog10());
        let limits = [1, 2, 4, 6, 8, 10].map(|factor| magnitude.saturating_mul(factor));
        limits.into_iter().find(|limit| *limit >= peak).unwrap_or(peak)
    }
}

/// Returns a value of a sample, or `None` if it is unknown.
pub type Metric = fn(&HistorySample) -> Option<u64>;

/// A chart of a single metric.
#[derive(Debug)]
pub struct Chart {
    pub title: &'static str,
    pub unit: Unit,
    /// Capacity, used as the top of the y-axis. If 0, the axis is scaled to the peak value.
    pub capacity: u64,
    pub value: Metric,
    /// Drawn as a dashed line.
    pub limit: Option<Metric>,
}

/// A vertical line at the time of a deployment.
#[derive(Debug)]
pub struct Mark {
    /// Unix time in seconds.
    pub at: i64,
    pub version: u64,
    pub has_failed: bool,
}

/// A value at a Unix time in seconds.
type Point = (i64, u64);

impl Chart {
    /// Returns a chart without a capacity or limit.
    pub fn new(title: &'static str, unit: Unit, value: Metric) -> Self {
        Self { title, unit, capacity: 0, value, limit: None }
    }

    /// Renders the chart with a summary in the caption. `marks` are ordered by time. For assistive
    /// technology, the plot is a slider that selects a point; `charts.js` implements it.
    pub fn render(&self, samples: &[HistorySample], marks: &[Mark], axis: TimeAxis) -> Html {
        let line = segments(samples, self.value, self.unit, axis);
        let limits = self.limit.map(|limit| segments(samples, limit, self.unit, axis));

        let values: Vec<u64> = line.iter().flatten().map(|(_, value)| *value).collect();
        let highest = line.iter().chain(limits.iter().flatten()).flatten().map(|(_, value)| *value);
        let highest = highest.max().unwrap_or(0);
        let top = if self.capacity > 0 { self.capacity } else { self.unit.axis_limit(highest) };

        let labels: Vec<String> = values.iter().map(|value| self.unit.format(*value)).collect();
        let last = labels.len().saturating_sub(1);

        html! {
            figure.chart {
                figcaption { (self.title) " " (self.summary(samples, &values, axis)) }
                div.y-axis aria-hidden="true" {
                    span { (self.unit.format(top)) } span { (self.unit.format(top / 2)) }
                    span { "0" }
                }
                div.plot role="slider" tabindex="0" aria-label={ (self.title) " over time" }
                    aria-valuemin="0" aria-valuemax=(last) aria-valuenow=(last)
                    aria-valuetext=(labels.last().map_or("no data", String::as_str))
                    data-start=(axis.start()) data-end=(axis.end) data-values=(labels.join("|"))
                {
                    svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none"
                        aria-hidden="true"
                    {
                        path d=(svg_path(&line, axis, top)) {}
                        @if let Some(limits) = &limits {
                            path.limit d=(svg_path(limits, axis, top)) {}
                        }
                    }
                    @if !marks.is_empty() { (render_marks(marks, axis)) }
                }
                div.x-axis aria-hidden="true" {
                    @for tick in axis.range.ticks() { span { (tick) } }
                    span { "now" }
                }
            }
        }
    }

    /// Renders the total of a count, or the current value with its peak and limit.
    fn summary(&self, samples: &[HistorySample], values: &[u64], axis: TimeAxis) -> Html {
        if self.unit == Unit::Count {
            return html! { b { (values.iter().sum::<u64>()) } " " small { "in total" } };
        }

        // An old value must not pass for the current one.
        let newest = samples.last().filter(|sample| axis.end - end_of(sample) <= GAP_SECONDS);
        let current = newest.and_then(self.value).map(|value| self.unit.format(value));
        let limit = self.limit.and_then(|limit| newest.and_then(limit));
        html! {
            b { (current.as_deref().unwrap_or("–")) }
            @if let Some(limit) = limit { " of " (self.unit.format(limit)) }
            @if let Some(peak) = values.iter().max() {
                " " small { "peak " (self.unit.format(*peak)) }
            }
        }
    }
}

/// Renders the marks in a separate image, in which text is not stretched with the plot.
fn render_marks(marks: &[Mark], axis: TimeAxis) -> Html {
    let percent = |mark: &Mark| axis.position(mark.at) * 100.0;

    // Where labels would overlap, that of a failure is shown, and otherwise the newest.
    let rank = |mark: &Mark| (mark.has_failed, mark.version);
    let hides = |other: &Mark, mark: &Mark| {
        (percent(other) - percent(mark)).abs() < MIN_LABEL_DISTANCE && rank(other) > rank(mark)
    };

    html! {
        svg.marks aria-hidden="true" {
            @for mark in marks {
                @let x = format!("{:.1}%", percent(mark));
                g.failed[mark.has_failed] {
                    line x1=(x) x2=(x) y1="0" y2="100%" {}
                    @if !marks.iter().any(|other| hides(other, mark)) {
                        text x=(x) y="-3" { "v" (mark.version) }
                    }
                }
            }
        }
    }
}

/// Returns the Unix time at which the interval of a sample ends, in seconds.
pub fn end_of(sample: &HistorySample) -> i64 {
    sample.timestamp.map_or(0, |at| at.seconds)
}

/// Splits the values within the axis at gaps, and reduces their number.
fn segments(
    samples: &[HistorySample],
    metric: Metric,
    unit: Unit,
    axis: TimeAxis,
) -> Vec<Vec<Point>> {
    let mut segments: Vec<Vec<Point>> = Vec::new();
    let mut previous_end = None;
    for sample in samples.iter().filter(|sample| end_of(sample) >= axis.start()) {
        let Some(value) = metric(sample) else {
            previous_end = None;
            continue;
        };

        let end = end_of(sample);
        let start = end - i64::from(sample.interval_seconds);
        let is_continued = previous_end.is_some_and(|previous| start - previous <= GAP_SECONDS);
        match segments.last_mut() {
            Some(segment) if is_continued => segment.push((end, value)),
            _ => segments.push(vec![(end, value)]),
        }
        previous_end = Some(end);
    }

    let bucket_seconds = axis.range.seconds() / MAX_POINTS;
    segments.iter().map(|segment| downsample(segment, unit, bucket_seconds)).collect()
}

/// Keeps the sum of each time bucket for a count, and otherwise its maximum, to preserve peaks.
fn downsample(points: &[Point], unit: Unit, bucket_seconds: i64) -> Vec<Point> {
    let mut reduced = Vec::new();
    for bucket in points.chunk_by(|(a, _), (b, _)| a / bucket_seconds == b / bucket_seconds) {
        let Some(&(at, peak)) = bucket.iter().max_by_key(|(_, value)| *value) else { continue };
        let is_count = unit == Unit::Count;
        reduced.push((at, if is_count { bucket.iter().map(|(_, n)| n).sum() } else { peak }));
    }
    reduced
}

/// Builds the SVG path. Each segment starts with a line of zero length, so that a single point is
/// drawn as a dot.
fn svg_path(segments: &[Vec<Point>], axis: TimeAxis, top: u64) -> String {
    let mut path = String::new();
    for (index, (at, value)) in segments.iter().flat_map(|segment| segment.iter().enumerate()) {
        let x = axis.position(*at) * WIDTH;
        let y = HEIGHT - (*value as f64 / top.max(1) as f64).min(1.0) * HEIGHT;
        path += &if index == 0 { format!("M{x:.0} {y:.0}h0") } else { format!("L{x:.0} {y:.0}") };
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMORY: Metric = |sample| sample.task_memory_bytes;

    fn samples(points: &[Point], interval_seconds: u32) -> Vec<HistorySample> {
        let sample = |&(seconds, value): &Point| HistorySample {
            timestamp: Some(prost_types::Timestamp { seconds, nanos: 0 }),
            interval_seconds,
            task_memory_bytes: Some(value),
            ..HistorySample::default()
        };
        points.iter().map(sample).collect()
    }

    fn path(points: &[Point], interval_seconds: u32, range: Range) -> String {
        let axis = TimeAxis { range, end: range.seconds() };
        let samples = samples(points, interval_seconds);
        svg_path(&segments(&samples, MEMORY, Unit::Bytes, axis), axis, 100)
    }

    #[test]
    fn path_has_gaps_for_missing_samples() {
        let points = [(-5, 9), (0, 0), (10, 50), (600, 100)];
        assert_eq!(path(&points, 10, Range::TenMinutes), "M0 100h0L24 50M1440 0h0");
        assert_eq!(path(&[(600, 0), (1200, 0)], 600, Range::Day), "M10 100h0L20 100");
        assert_eq!(path(&[], 60, Range::Hour), "");
    }

    #[test]
    fn downsampling_preserves_short_peaks() {
        let mut points: Vec<Point> = (0..10_000).map(|at| (at, 0)).collect();
        points[5000].1 = 100;
        let path = path(&points, 1, Range::ThreeHours);
        assert!(path.contains(" 0L") && path.matches('L').count() < 120, "{path}");
    }

    #[test]
    fn caption_sums_counts_and_shows_no_stale_value() {
        let samples = samples(&[(10, 2), (20, 3)], 10);
        let axis = TimeAxis { range: Range::Week, end: 1000 };
        let html = |unit| Chart::new("", unit, MEMORY).render(&samples, &[], axis).into_string();
        assert!(html(Unit::Count).contains("<b>5</b>"));
        assert!(html(Unit::Bytes).contains("<b>–</b> <small>peak 3 B"));
    }

    #[test]
    fn axis_ends_at_round_value() {
        let label = |unit: Unit, peak| unit.format(unit.axis_limit(peak));
        assert_eq!(label(Unit::Cpus, 0), "0.01 CPU");
        assert_eq!(label(Unit::Cpus, 1_200_000_000), "2 CPU");
        assert_eq!(label(Unit::Rate, 31_000), "40 kB/s");
        assert_eq!(Unit::Bytes.axis_limit(u64::MAX), u64::MAX);
    }
}
