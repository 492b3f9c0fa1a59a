//! Sorts the operations of the sweep by their worst ratio: the lead over the peer at either size, or
//! the allowed growth divided by the measured one.

use super::scenarios::SCENARIOS;
use super::{Interface, label};
use crate::bench::metric::{SUBJECT, format_number};
use crate::bench::report::Report;

/// The cost that ten times the size may have, relative to the usual size.
const MAX_GROWTH: f64 = 12.0;

/// One operation through one interface.
struct Row {
    name: String,
    /// Milliseconds at the usual and at the large size.
    times: [f64; 2],
    /// The smaller of the leads at both sizes.
    lead: Option<f64>,
}

impl Row {
    fn growth(&self) -> f64 {
        self.times[1] / self.times[0]
    }

    /// Returns a ratio that is below 1 if the operation misses a target.
    fn worst_ratio(&self) -> f64 {
        (MAX_GROWTH / self.growth()).min(self.lead.unwrap_or(f64::INFINITY))
    }
}

/// Formats the ranking, worst first. Returns `None` if the sweep has not run at both sizes.
pub fn table(report: &Report) -> Option<String> {
    let mut rows = rows(report);
    rows.sort_by(|a, b| a.worst_ratio().total_cmp(&b.worst_ratio()));
    let width = rows.iter().map(|row| row.name.len()).max()?;

    let mut text = format!("{:width$}  usual ms  large ms    growth      lead", "");
    for row in rows {
        let numbers = [Some(row.times[0]), Some(row.times[1]), Some(row.growth()), row.lead];
        text += &format!("\n{:width$}", row.name);
        text.extend(
            numbers.map(|number| format!("{:>10}", number.map_or("-".into(), format_number))),
        );
    }
    Some(text)
}

fn rows(report: &Report) -> Vec<Row> {
    let mut rows = Vec::new();
    for scenario in SCENARIOS {
        for (step, interface) in
            scenario.steps.iter().flat_map(|step| Interface::ALL.map(|i| (step, i)))
        {
            let labels = scenario.sizes().map(|size| label(scenario, step, interface, size));
            let [Some(usual), Some(large)] = labels.each_ref().map(|l| report.series(l, SUBJECT))
            else {
                continue;
            };

            let lead = labels.iter().filter_map(|label| report.lead(label)).reduce(f64::min);
            let [name, _] = labels;
            rows.push(Row { name, times: [usual.median(), large.median()], lead });
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::report::Metric;

    #[test]
    fn worst_ratio_is_first_whether_it_is_a_lead_or_a_growth() {
        let results = [
            (SUBJECT, "image ls", [10.0, 20.0]),
            ("peer", "image ls", [50.0, 16.0]),
            (SUBJECT, "image prune", [10.0, 800.0]),
            (SUBJECT, "info", [10.0, 10.0]),
        ];
        let metrics = results.iter().flat_map(|(system, name, times)| {
            let labels = [20, 200].map(|size| format!("{name}, swarmctl, {size} images"));
            labels
                .into_iter()
                .zip(times)
                .map(|(label, time)| Metric::for_system(system, &label, "ms", vec![*time]))
        });

        let text = table(&metrics.collect()).unwrap();
        let names: Vec<_> =
            text.lines().skip(1).filter_map(|line| line.split(',').next()).collect();
        assert_eq!(names, ["image prune", "image ls", "info"], "{text}");
        assert_eq!(table(&Report::default()), None);
    }
}
