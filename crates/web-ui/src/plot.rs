//! Renders time series as SVG charts. This module has no side effects.

use maud::{Markup, html};
use swarm_api::UsageSample;
use swarm_api::time::to_nanos;

use crate::view::format::{format_size, time_element};

/// Chart size in SVG user units.
const WIDTH: f64 = 240.0;
const HEIGHT: f64 = 48.0;
/// Maximum number of points per chart. More points would not be distinguishable.
const MAX_POINTS: usize = 120;
/// Interval without samples, in nanoseconds, that is drawn as a gap.
const GAP_THRESHOLD_NS: i64 = 90 * 1_000_000_000;
const NANOS_PER_CPU: f64 = 1e9;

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
            Self::Cpus => format!("{:.2}", value as f64 / NANOS_PER_CPU),
            Self::Bytes => format_size(value),
            Self::Rate => format!("{}/s", format_size(value)),
        }
    }
}

/// A chart of a single metric.
#[derive(Debug)]
pub struct Chart {
    pub title: &'static str,
    pub unit: Unit,
    /// Capacity, used as the top of the y-axis. If 0, the peak value is used.
    pub capacity: u64,
    pub value: fn(&UsageSample) -> u64,
}

impl Chart {
    /// Renders the chart, with the latest value and the capacity or peak in the caption.
    pub fn render(&self, samples: &[UsageSample]) -> Markup {
        let points: Vec<(i64, u64)> = samples
            .iter()
            .filter_map(|sample| Some((to_nanos(sample.timestamp.as_ref()?), (self.value)(sample))))
            .collect();
        let peak = points.iter().map(|(_, value)| *value).max().unwrap_or(0);
        let newest = points.last().map_or(0, |(_, value)| *value);
        let y_max = if self.capacity > 0 { self.capacity } else { peak };
        let scale_label = if self.capacity > 0 {
            format!("of {}", self.unit.format(y_max))
        } else {
            format!("peak {}", self.unit.format(peak))
        };
        let label = format!("{}: {} {scale_label}", self.title, self.unit.format(newest));
        html! {
            figure {
                figcaption { (self.title)
                    " " b { (self.unit.format(newest)) } " " small { (scale_label) } }
                svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                    aria-label=(label) { path d=(svg_path(&points, y_max)) {} }
                small { (time_element(samples.first().and_then(|sample| sample.timestamp.as_ref())))
                    " ago" }
            }
        }
    }
}

/// Builds the SVG path, downsampling to the maximum of each bucket to preserve peaks.
fn svg_path(points: &[(i64, u64)], y_max: u64) -> String {
    let (Some((first, _)), Some((last, _))) = (points.first(), points.last()) else {
        return String::new();
    };
    let span = (last - first).max(1) as f64;
    let (mut path, mut previous): (String, Option<i64>) = (String::new(), None);
    for bucket in points.chunks(points.len().div_ceil(MAX_POINTS)) {
        let Some((timestamp, _)) = bucket.last() else { continue };
        let value = bucket.iter().map(|(_, value)| *value).max().unwrap_or(0);
        let x = (timestamp - first) as f64 / span * WIDTH;
        let y = HEIGHT - (value as f64 / y_max.max(1) as f64).min(1.0) * (HEIGHT - 2.0) - 1.0;
        let is_new_segment =
            previous.is_none_or(|previous| bucket[0].0 - previous > GAP_THRESHOLD_NS);
        path += &format!("{}{x:.1} {y:.1}", if is_new_segment { 'M' } else { 'L' });
        previous = Some(*timestamp);
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn path_has_gaps_for_missing_samples() {
        let points = [(0, 0), (10 * SECOND, 50), (200 * SECOND, 100)];
        assert_eq!(svg_path(&points, 100), "M0.0 47.0L12.0 24.0M240.0 1.0");
        assert_eq!(svg_path(&[], 100), "");
    }

    #[test]
    fn downsampling_preserves_short_peaks() {
        let mut points: Vec<(i64, u64)> = (0..10_000).map(|n| (n * SECOND, 0)).collect();
        points[5000].1 = 7;
        let path = svg_path(&points, 7);
        assert!(path.contains(" 1.0") && path.len() < MAX_POINTS * 16, "{path}");
    }
}
