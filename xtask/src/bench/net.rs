//! `cargo xtask bench net`: the data plane and the resolver alone, by example programs of their
//! packages. As root.

use anyhow::{Result, bail};

use super::example;
use super::report::Report;
use crate::{process, setup};

/// What is measured, and the package and program that do it.
const BENCHMARKS: [(&str, &str, &str); 4] = [
    ("balance", "swarm-overlay-net", "balance"),
    ("changes", "swarm-overlay-net", "changes"),
    ("streams", "swarm-overlay-net", "streams"),
    ("dns", "swarm-dns", "throughput"),
];

/// The client that asks the resolver, and whom it asks beside that. As packages and as programs.
const DNS_TOOLS: [&str; 2] = ["dnsperf", "nsd"];

/// Measures all, or only what is chosen: `balance`, what virtual addresses cost; `changes`, what a
/// change costs where there are many services; `streams`, what plain and encrypted networks carry;
/// `dns`, how many answers a resolver gives.
pub fn run(names: &[String]) -> Result<()> {
    if let Some(unknown) = names.iter().find(|c| BENCHMARKS.iter().all(|(name, ..)| name != c)) {
        let available = BENCHMARKS.map(|(name, ..)| name).join(", ");
        bail!("bench net measures {available}, not {unknown}");
    }
    let mut report = Report::default();
    for (name, package, example_name) in BENCHMARKS {
        if names.is_empty() || names.iter().any(|c| c == name) {
            if name == "dns" && !DNS_TOOLS.into_iter().all(process::is_installed) {
                setup::install(&DNS_TOOLS)?;
            }
            example::measure(package, example_name, &mut report, |_| {})?;
        }
    }
    println!("\n{}", report.table());
    Ok(())
}
