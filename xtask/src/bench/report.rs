//! Benchmark results: a JSON line per metric as it is measured, and a table over all runs.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

pub use super::metric::Metric;
use super::metric::{self, format_number};

/// The metrics of one or more runs.
#[derive(Debug, Default)]
pub struct Report {
    metrics: Vec<Metric>,
}

/// The medians of one metric of one system, in the order of the runs.
#[derive(Debug)]
pub struct Series<'a> {
    pub unit: &'a str,
    pub runs: Vec<f64>,
}

impl Series<'_> {
    pub fn median(&self) -> f64 {
        metric::median(&self.runs)
    }

    /// Formats the median with its unit.
    pub fn summary(&self) -> String {
        format!("{} {}", format_number(self.median()), self.unit)
    }

    /// Returns how many times better this series is than `reference`.
    pub fn lead_over(&self, reference: &Self) -> f64 {
        metric::lead(self.unit, self.median(), reference.median())
    }
}

impl Report {
    /// Prints a metric and stores it for the table.
    pub fn add(&mut self, metric: Metric) {
        println!("{}", metric.json());
        self.metrics.push(metric);
    }

    /// Adds the metrics of another report, without printing them again.
    pub fn append(&mut self, other: Self) {
        self.metrics.extend(other.metrics);
    }

    /// Adds the metrics of a file that [`Self::save`] wrote. Fails if it has none.
    pub fn load(&mut self, path: &Path) -> Result<()> {
        let name = path.display();
        let text = fs::read_to_string(path).with_context(|| format!("failed to read {name}"))?;
        ensure!(!text.trim().is_empty(), "{name} contains no benchmark results");

        for metric in serde_json::Deserializer::from_str(&text).into_iter() {
            let context = || format!("invalid benchmark results in {name}");
            self.metrics.push(metric.with_context(context)?);
        }
        Ok(())
    }

    /// Writes one line of JSON per metric.
    pub fn save(&self, path: &Path) -> Result<()> {
        let text: String = self.metrics.iter().map(|metric| metric.json() + "\n").collect();
        fs::write(path, text).with_context(|| format!("failed to write {}", path.display()))
    }

    /// Returns the labels in the order of their first measurement.
    pub fn labels(&self) -> Vec<&str> {
        unique(self.metrics.iter().map(|metric| metric.label.as_str()))
    }

    /// Returns the system with which this project was compared.
    pub fn peer(&self) -> Option<&str> {
        self.systems().into_iter().find(|system| ![metric::SUBJECT, metric::FLOOR].contains(system))
    }

    /// Returns the results of a system for a metric, or `None` if it was not measured.
    pub fn series(&self, label: &str, system: &str) -> Option<Series<'_>> {
        let matching = self.metrics.iter().filter(|m| m.label == label && m.system == system);
        let unit = &matching.clone().next()?.unit;
        Some(Series { unit, runs: matching.map(|metric| metric.median).collect() })
    }

    /// Returns how many times better this project is than its peer.
    pub fn lead(&self, label: &str) -> Option<f64> {
        let peer = self.series(label, self.peer()?)?;
        Some(self.series(label, metric::SUBJECT)?.lead_over(&peer))
    }

    /// Formats a table with one row per metric and one column per system. With a peer, adds this
    /// project's lead.
    pub fn table(&self) -> String {
        let systems = self.systems();
        let labels = self.labels();
        let width = labels.iter().map(|label| label.chars().count()).max().unwrap_or(0).max(38);

        let mut text = format!("{:width$}", "");
        text.extend(systems.iter().map(|system| format!("{system:>18}")));
        if self.peer().is_some() {
            text.push_str(&format!("{:>9}", "lead"));
        }

        for label in labels {
            text.push_str(&format!("\n{label:width$}"));
            for system in &systems {
                let cell = self.series(label, system).map_or("-".into(), |cell| cell.summary());
                text.push_str(&format!("{cell:>18}"));
            }
            if let Some(lead) = self.lead(label) {
                text.push_str(&format!("{lead:>8.2}x"));
            }
        }
        text
    }

    fn systems(&self) -> Vec<&str> {
        unique(self.metrics.iter().map(|metric| metric.system.as_str()))
    }
}

impl FromIterator<Metric> for Report {
    fn from_iter<I: IntoIterator<Item = Metric>>(metrics: I) -> Self {
        Self { metrics: metrics.into_iter().collect() }
    }
}

fn unique<'a>(items: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut list = Vec::new();
    for item in items {
        if !list.contains(&item) {
            list.push(item);
        }
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_shows_the_lead_for_times_and_rates() {
        let report = Report::from_iter([
            Metric::start_time("swarm", 1, 1, vec![0.2]),
            Metric::memory("swarm", "shim", 1953.125),
            Metric::new("output", "MB/s", vec![1500.0]),
            Metric::start_time("docker", 1, 1, vec![0.8]),
            Metric::for_system("docker", "output", "MB/s", vec![100.0]),
        ]);
        let table = report.table();
        let lines: Vec<&str> = table.lines().collect();
        assert!(lines[1].ends_with("0.200 s           0.800 s    4.00x"), "{table}");
        assert!(lines[2].ends_with("2.00 MB                 -"), "{table}");
        assert!(lines[3].ends_with("100 MB/s   15.00x"), "{table}");
    }

    #[test]
    fn floor_is_not_a_peer() {
        let systems = [(metric::SUBJECT, 2.0), (metric::FLOOR, 1.0), ("docker", 8.0)];
        let metrics =
            systems.map(|(name, value)| Metric::for_system(name, "pull", "s", vec![value]));
        assert_eq!(Report::from_iter(metrics[..2].to_vec()).peer(), None);
        assert_eq!(Report::from_iter(metrics).lead("pull"), Some(4.0));
    }

    #[test]
    fn saved_runs_are_combined() {
        let path = std::env::temp_dir().join(format!("xtask-report-{}", std::process::id()));
        let mut combined = Report::default();
        for value in [3.0, 9.0, 4.0] {
            Report::from_iter([Metric::new("start", "ms", vec![value])]).save(&path).unwrap();
            combined.load(&path).unwrap();
        }
        let errors = ["", "{}"].map(|text| {
            fs::write(&path, text).unwrap();
            Report::default().load(&path).is_err()
        });
        fs::remove_file(&path).unwrap();
        assert_eq!(combined.series("start", "swarm").unwrap().summary(), "4.00 ms");
        assert_eq!(errors, [true, true]);
    }
}
