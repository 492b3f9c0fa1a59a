//! `cargo xtask bench http-proxy`: compares the HTTP ingress with Traefik, HAProxy and nginx. Runs
//! an example from the end-to-end test package. Requires root.

use anyhow::Result;

use super::example;
use super::report::Report;
use crate::setup;

/// Runs the benchmark in a new lab. `selection` has the duration, cases and peers, which the
/// example parses.
pub fn run(selection: &[String]) -> Result<()> {
    let (bin_dir, archive) = example::prepare_with_nginx_image()?;
    setup::tools::install(&["proxy-peers", "traefik"])?;
    let mut report = Report::default();
    example::measure("swarm-tests", "http-proxy", &mut report, |command| {
        command.arg(archive).args(selection).env("SWARM_BIN_DIR", bin_dir);
    })?;
    println!("\n{}", report.table());
    Ok(())
}
