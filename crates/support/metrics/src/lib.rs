//! Metric representation and OpenMetrics text encoding.
//!
//! There is no global registry: each component builds its metrics from its state for every scrape.
#![forbid(unsafe_code)]

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

/// Name suffix of counters.
const COUNTER_SUFFIX: &str = "_total";

/// Label names and values.
type Labels = Vec<(&'static str, String)>;

/// A metric family and its samples.
#[derive(Debug)]
pub struct Metric {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    samples: Vec<(Labels, f64)>,
    histograms: Vec<(Labels, Histogram)>,
}

/// A sample of a histogram.
#[derive(Debug)]
pub struct Histogram {
    pub sum: f64,
    /// Upper bounds with their counts, which are not cumulative. The last bound is `f64::INFINITY`.
    pub buckets: Vec<(f64, u64)>,
}

impl Metric {
    /// Creates a gauge without samples.
    pub fn gauge(name: &'static str, help: &'static str) -> Self {
        Self { name, help, kind: MetricType::Gauge, samples: Vec::new(), histograms: Vec::new() }
    }

    /// Creates a counter without samples. `name` must end in `_total`.
    pub fn counter(name: &'static str, help: &'static str) -> Self {
        Self { kind: MetricType::Counter, ..Self::gauge(name, help) }
    }

    /// Creates a histogram without samples.
    pub fn histogram(name: &'static str, help: &'static str) -> Self {
        Self { kind: MetricType::Histogram, ..Self::gauge(name, help) }
    }

    /// Adds one histogram for each set of label values.
    pub fn with_histograms<'a, const N: usize>(
        mut self,
        names: [&'static str; N],
        samples: impl IntoIterator<Item = ([&'a str; N], Histogram)>,
    ) -> Self {
        for (values, histogram) in samples {
            let labels = names.into_iter().zip(values.map(str::to_owned)).collect();
            self.histograms.push((labels, histogram));
        }
        self
    }

    /// Adds an unlabeled sample.
    pub fn with_value(mut self, value: f64) -> Self {
        self.samples.push((Vec::new(), value));
        self
    }

    /// Adds an unlabeled sample if `value` is `Some`.
    pub fn with_optional_value(self, value: Option<f64>) -> Self {
        match value {
            Some(value) => self.with_value(value),
            None => self,
        }
    }

    /// Adds one sample for each set of label values.
    pub fn with_labels<const N: usize, V: ToString>(
        mut self,
        names: [&'static str; N],
        samples: impl IntoIterator<Item = ([V; N], f64)>,
    ) -> Self {
        for (values, value) in samples {
            let labels = names.into_iter().zip(values.iter().map(ToString::to_string)).collect();
            self.samples.push((labels, value));
        }
        self
    }

    /// Returns the metric name as used in queries.
    pub fn name(&self) -> &'static str {
        self.name
    }

    fn encode(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        // The encoder appends the suffix to the samples of a counter.
        let name = self.name.strip_suffix(COUNTER_SUFFIX).unwrap_or(self.name);
        let mut family = encoder.encode_descriptor(name, self.help, None, self.kind)?;

        for (labels, value) in &self.samples {
            if labels.is_empty() {
                self.encode_value(&mut family, *value)?;
            } else {
                self.encode_value(&mut family.encode_family(labels)?, *value)?;
            }
        }

        for (labels, Histogram { sum, buckets }) in &self.histograms {
            let count = buckets.iter().map(|(_, count)| *count).fold(0, u64::saturating_add);
            let mut sample = family.encode_family(labels)?;
            sample.encode_histogram::<NoLabelSet>(*sum, count, buckets, None)?;
        }
        Ok(())
    }

    fn encode_value(&self, encoder: &mut MetricEncoder<'_>, value: f64) -> fmt::Result {
        match self.kind {
            MetricType::Counter => encoder.encode_counter::<NoLabelSet, f64, f64>(&value, None),
            _ => encoder.encode_gauge(&value),
        }
    }
}

/// Metrics collected for one scrape.
#[derive(Debug)]
struct MetricSet(Vec<Metric>);

impl Collector for MetricSet {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|metric| metric.encode(&mut encoder))
    }
}

/// Encodes `metrics` in the OpenMetrics text format.
pub fn encode_text(metrics: Vec<Metric>) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(MetricSet(metrics)));

    let mut output = String::new();
    encode(&mut output, &registry)?;
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_help_type_and_labels() {
        let metrics = vec![
            Metric::gauge("x_bytes", "Size of x.").with_value(2.5),
            Metric::counter("y_total", "Count of y.").with_labels(["of"], [(["a\"b\nc\\"], 7.0)]),
            Metric::gauge("z", "Unavailable value.").with_optional_value(None),
        ];
        let expected = "# HELP x_bytes Size of x.\n# TYPE x_bytes gauge\nx_bytes 2.5\n\
                        # HELP y Count of y.\n# TYPE y counter\n\
                        y_total{of=\"a\\\"b\\nc\\\\\"} 7.0\n\
                        # HELP z Unavailable value.\n# TYPE z gauge\n# EOF\n";
        assert_eq!(encode_text(metrics).unwrap(), expected);
    }
}
