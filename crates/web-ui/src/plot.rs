//! Renders time series as SVG charts. This module has no side effects.

use maud::{Markup, html};
use serde::Deserialize;
use swarm_rpc::UsageSample;

use crate::view::format::format_size;

/// Chart size in SVG user units.
const WIDTH: f64 = 1440.0;
const HEIGHT: f64 = 100.0;
/// Maximum number of points per chart. More points would not be distinguishable.
const MAX_POINTS: i64 = 120;
/// Interval without samples, in seconds, that is drawn as a gap.
const GAP_SECONDS: i64 = 90;
/// Like [`GAP_SECONDS`], for the range in which the managers retain one sample per ten minutes.
const DAY_GAP_SECONDS: i64 = 900;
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
}

impl Range {
    /// Returns the length of the range.
    pub fn seconds(self) -> i64 {
        match self {
            Self::TenMinutes => 600,
            Self::Hour => 3600,
            Self::ThreeHours => 3 * 3600,
            Self::Day => 24 * 3600,
        }
    }

    /// Returns the labels of the start and the middle of the time axis.
    fn ticks(self) -> [&'static str; 2] {
        match self {
            Self::TenMinutes => ["−10 min", "−5 min"],
            Self::Hour => ["−60 min", "−30 min"],
            Self::ThreeHours => ["−3 h", "−1.5 h"],
            Self::Day => ["−24 h", "−12 h"],
        }
    }
}

/// Renders the control that selects the range of all charts on the page.
pub fn range_selector() -> Markup {
    html! {
        select #range aria-label="Time range" {
            option value="10m" { "Last 10 minutes" }
            option value="1h" selected { "Last hour" }
            option value="3h" { "Last 3 hours" }
            option value="24h" { "Last 24 hours" }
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
    fn start(self) -> i64 {
        self.end - self.range.seconds()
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
}

impl Unit {
    fn format(self, value: u64) -> String {
        match self {
            Self::Cpus => format!("{} CPU", (value as f64 / NANOS_PER_CPU * 1e3).round() / 1e3),
            Self::Bytes => format_size(value),
            Self::Rate => format!("{}/s", format_size(value)),
        }
    }

    /// Returns a round value that is at least `peak`. The minimum keeps the noise of an idle
    /// service from filling the chart.
    fn axis_limit(self, peak: u64) -> u64 {
        let peak = peak.max(if self == Self::Cpus { 10_000_000 } else { 1000 });
        let magnitude = 10_u64.pow(peak.ilog10());
        let limits = [1, 2, 4, 6, 8, 10].map(|factor| magnitude.saturating_mul(factor));
        limits.into_iter().find(|limit| *limit >= peak).unwrap_or(peak)
    }
}

/// A chart of a single metric.
#[derive(Debug)]
pub struct Chart {
    pub title: &'static str,
    pub unit: Unit,
    /// Capacity, used as the top of the y-axis. If 0, the axis is scaled to the peak value.
    pub capacity: u64,
    pub value: fn(&UsageSample) -> u64,
}

/// A value at a Unix time in seconds.
type Point = (i64, u64);

impl Chart {
    /// Renders the chart, with the latest value in the caption. For assistive technology, the plot
    /// is a slider that selects a point; `charts.js` implements it.
    pub fn render(&self, samples: &[UsageSample], axis: TimeAxis) -> Markup {
        let points = samples
            .iter()
            .filter_map(|sample| Some((sample.timestamp?.seconds, (self.value)(sample))));
        let segments = segments(points, axis);
        let values: Vec<u64> = segments.iter().flatten().map(|(_, value)| *value).collect();
        let peak = values.iter().copied().max().unwrap_or(0);
        let limit = if self.capacity > 0 { self.capacity } else { self.unit.axis_limit(peak) };

        let newest = self.unit.format(samples.last().map_or(0, self.value));
        let labels: Vec<String> = values.iter().map(|value| self.unit.format(*value)).collect();
        let last = labels.len().saturating_sub(1);

        html! {
            figure.chart {
                figcaption {
                    (self.title) " " b { (newest) } " " small { "peak " (self.unit.format(peak)) }
                }
                div.y-axis aria-hidden="true" {
                    span { (self.unit.format(limit)) } span { (self.unit.format(limit / 2)) }
                    span { "0" }
                }
                div.plot role="slider" tabindex="0" aria-label={ (self.title) " over time" }
                    aria-valuemin="0" aria-valuemax=(last) aria-valuenow=(last)
                    aria-valuetext=(newest) data-start=(axis.start()) data-end=(axis.end)
                    data-values=(labels.join("|"))
                {
                    svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none"
                        aria-hidden="true" { path d=(svg_path(&segments, axis, limit)) {} }
                }
                div.x-axis aria-hidden="true" {
                    @for tick in axis.range.ticks() { span { (tick) } }
                    span { "now" }
                }
            }
        }
    }
}

/// Splits the points within the axis at gaps, and keeps the maximum of each time bucket to preserve
/// peaks.
fn segments(points: impl Iterator<Item = Point>, axis: TimeAxis) -> Vec<Vec<Point>> {
    let points: Vec<Point> = points.filter(|(at, _)| *at >= axis.start()).collect();
    let gap = if axis.range == Range::Day { DAY_GAP_SECONDS } else { GAP_SECONDS };
    let bucket_seconds = axis.range.seconds() / MAX_POINTS;

    let segments = points.chunk_by(|(earlier, _), (later, _)| later - earlier <= gap);
    segments.map(|segment| downsample(segment, bucket_seconds)).collect()
}

fn downsample(points: &[Point], bucket_seconds: i64) -> Vec<Point> {
    let buckets = points.chunk_by(|(a, _), (b, _)| a / bucket_seconds == b / bucket_seconds);
    buckets.filter_map(|bucket| bucket.iter().copied().max_by_key(|(_, value)| *value)).collect()
}

/// Builds the SVG path. Each segment starts with a line of zero length, so that a single point is
/// drawn as a dot.
fn svg_path(segments: &[Vec<Point>], axis: TimeAxis, limit: u64) -> String {
    let mut path = String::new();
    for (index, (at, value)) in segments.iter().flat_map(|segment| segment.iter().enumerate()) {
        let x = (at - axis.start()) as f64 / axis.range.seconds() as f64 * WIDTH;
        let y = HEIGHT - (*value as f64 / limit.max(1) as f64).min(1.0) * HEIGHT;
        path += &if index == 0 { format!("M{x:.0} {y:.0}h0") } else { format!("L{x:.0} {y:.0}") };
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(points: Vec<Point>, range: Range) -> String {
        let axis = TimeAxis { range, end: range.seconds() };
        svg_path(&segments(points.into_iter(), axis), axis, 100)
    }

    #[test]
    fn path_has_gaps_for_missing_samples() {
        let points = vec![(-5, 9), (0, 0), (10, 50), (600, 100)];
        assert_eq!(path(points, Range::TenMinutes), "M0 100h0L24 50M1440 0h0");
        assert_eq!(path(vec![(600, 0), (1200, 0)], Range::Day), "M10 100h0L20 100");
        assert_eq!(path(Vec::new(), Range::Hour), "");
    }

    #[test]
    fn downsampling_preserves_short_peaks() {
        let mut points: Vec<Point> = (0..10_000).map(|at| (at, 0)).collect();
        points[5000].1 = 100;
        let path = path(points, Range::ThreeHours);
        assert!(path.contains(" 0L") && path.matches('L').count() < 120, "{path}");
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
