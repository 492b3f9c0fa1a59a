//! Benchmark output: a JSON line per metric as it is measured, and a final table.

use serde_json::json;

/// One metric of one system.
#[derive(Debug, Clone)]
pub struct Metric {
    /// Row label, shared by all systems.
    label: String,
    system: &'static str,
    unit: String,
    /// Samples in measurement order.
    values: Vec<f64>,
}

const KIB_PER_MB: f64 = 1000.0 * 1000.0 / 1024.0;

impl Metric {
    /// Parses a line of benchmark output: tab-separated name, unit and comma-separated samples. Returns `None` for any
    /// other line.
    pub fn parse(text: &str) -> Option<Self> {
        let [label, unit, values] = text.split('\t').collect::<Vec<_>>()[..] else { return None };
        let values = values.split(',').map(|value| value.parse().ok()).collect::<Option<_>>()?;
        Some(Self::new(label, unit, values))
    }

    /// Creates a metric for this project.
    pub fn new(label: &str, unit: &str, values: Vec<f64>) -> Self {
        Self { label: label.into(), system: "swarm", unit: unit.into(), values }
    }

    /// Creates a metric for the given system.
    pub fn for_system(system: &'static str, label: &str, unit: &str, values: Vec<f64>) -> Self {
        Self { system, ..Self::new(label, unit, values) }
    }

    /// Creates the metric for the seconds from `service create` until all tasks are running.
    pub fn start_time(system: &'static str, nodes: usize, tasks: usize, values: Vec<f64>) -> Self {
        let location = if nodes == 1 { "one node".into() } else { format!("{nodes} nodes") };
        Self {
            label: format!("create to running: {tasks} on {location}"),
            system,
            unit: "s".into(),
            values,
        }
    }

    /// Creates the metric for daemon memory, from KiB, on a node with `tasks` tasks.
    pub fn daemon_memory(system: &'static str, tasks: usize, kib: u64) -> Self {
        let label = format!("memory of the daemon with {tasks} tasks");
        Self { label, system, unit: "MB".into(), values: vec![kib as f64 / KIB_PER_MB] }
    }

    /// Creates the metric for shim memory per task, from KiB.
    pub fn shim_memory(system: &'static str, kib: f64) -> Self {
        let label = "memory of the shim per task".into();
        Self { label, system, unit: "MB".into(), values: vec![kib / KIB_PER_MB] }
    }

    /// Returns the median of the samples.
    fn median(&self) -> f64 {
        let mut sorted = self.values.clone();
        sorted.sort_by(f64::total_cmp);
        sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
    }

    fn json(&self) -> String {
        let round = |value: &f64| (value * 1000.0).round() / 1000.0;
        json!({
            "measure": self.label,
            "system": self.system,
            "unit": self.unit,
            "median": round(&self.median()),
            "values": self.values.iter().map(round).collect::<Vec<_>>(),
        })
        .to_string()
    }
}

/// All metrics of a run.
#[derive(Debug, Default)]
pub struct Report {
    metrics: Vec<Metric>,
}

impl Report {
    /// Prints a metric and stores it for the table.
    pub fn add(&mut self, metric: Metric) {
        println!("{}", metric.json());
        self.metrics.push(metric);
    }

    /// Formats a table with one row per metric and one column per system. With two systems, adds the ratio of the second
    /// to the first.
    pub fn table(&self) -> String {
        let mut systems: Vec<&str> = Vec::new();
        let mut labels: Vec<&str> = Vec::new();
        for metric in &self.metrics {
            push_unique(&mut systems, metric.system);
            push_unique(&mut labels, &metric.label);
        }
        let width = labels.iter().map(|label| label.len()).max().unwrap_or(0).max(38);
        let mut text = format!("{:width$}", "");
        text.extend(systems.iter().map(|system| format!("{system:>12}")));
        if systems.len() == 2 {
            text.push_str(&format!("{:>9}", "ratio"));
        }
        for label in labels {
            text.push_str(&format!("\n{label:width$}"));
            let row = systems.iter().map(|system| self.find(label, system));
            let values: Vec<Option<&Metric>> = row.collect();
            for value in &values {
                let cell = value.map_or("-".into(), |l| format!("{:.2} {}", l.median(), l.unit));
                text.push_str(&format!("{cell:>12}"));
            }
            if let [Some(first), Some(second)] = values[..] {
                text.push_str(&format!("{:>8.1}x", second.median() / first.median()));
            }
        }
        text
    }

    fn find(&self, label: &str, system: &str) -> Option<&Metric> {
        self.metrics.iter().find(|metric| metric.label == label && metric.system == system)
    }
}

fn push_unique<'a>(list: &mut Vec<&'a str>, item: &'a str) {
    if !list.contains(&item) {
        list.push(item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_contains_samples_and_median() {
        let metric = Metric::start_time("swarm", 3, 30, vec![0.9, 0.5, 0.6]);
        let expected = [
            r#"{"measure":"create to running: 30 on 3 nodes","median":0.6,"#,
            r#""system":"swarm","unit":"s","values":[0.9,0.5,0.6]}"#,
        ];
        assert_eq!(metric.json(), expected.concat());
    }

    #[test]
    fn parses_metric_line() {
        let metric = Metric::parse("write\tms\t1.5,2").unwrap();
        let expected =
            r#"{"measure":"write","median":2.0,"system":"swarm","unit":"ms","values":[1.5,2.0]}"#;
        assert_eq!(metric.json(), expected);
        assert!(Metric::parse("a line of text").is_none());
        assert!(Metric::parse("write\tms\tfast").is_none());
    }

    #[test]
    fn table_compares_two_systems() {
        let mut report = Report::default();
        report.add(Metric::start_time("swarm", 1, 1, vec![0.2]));
        report.add(Metric::shim_memory("swarm", 1953.125));
        report.add(Metric::start_time("docker", 1, 1, vec![0.8]));
        let table = report.table();
        let lines: Vec<&str> = table.lines().collect();
        assert!(lines[1].ends_with("0.20 s      0.80 s     4.0x"), "{table}");
        assert!(lines[2].ends_with("2.00 MB           -"), "{table}");
    }
}
