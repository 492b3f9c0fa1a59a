//! Output of the metrics.

use crate::load::Sample;

pub fn print_metric(label: &str, unit: &str, values: &[f64]) {
    let values: Vec<String> = values.iter().map(|value| format!("{value:.3}")).collect();
    println!("{label}\t{unit}\t{}", values.join(","));
}

/// Prints the samples of each proxy, and for each round the ratio of the first proxy to the others.
pub fn print_comparison(case: &str, results: &[(&str, Vec<Sample>)]) {
    let print = |metric: &str, unit: &str, value: fn(&Sample) -> f64| {
        for (name, samples) in results {
            let values: Vec<f64> = samples.iter().map(value).collect();
            print_metric(&format!("{case}, {metric}, {name}"), unit, &values);
        }
    };
    print("requests per CPU second", "", |sample| sample.per_cpu_second);
    print("requests", "/s", |sample| sample.per_second);
    print("p99", "ms", |sample| sample.p99_millis);
    let (ours, our_samples) = &results[0];
    for (name, samples) in &results[1..] {
        let rounds = our_samples.iter().zip(samples);
        let ratios: Vec<f64> = rounds.map(|(a, b)| a.per_cpu_second / b.per_cpu_second).collect();
        print_metric(&format!("{case}, requests per CPU second, {ours} to {name}"), "x", &ratios);
    }
    for (name, samples) in results {
        let failed: f64 = samples.iter().map(|sample| sample.failed).sum();
        print_metric(&format!("{case}, failed requests, {name}"), "", &[failed]);
    }
}
