//! Redis with `redis-benchmark`, and PostgreSQL with `pgbench`. Both workloads only read, so that
//! the disk does not hide the cost of the network.

use std::fs;
use std::os::unix::fs::chown;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::testbed::{PORT, Route};
use super::{Database, LargeValue, Sample, Workload};
use crate::bench::case::Settings;
use crate::bench::metric::percentile;
use crate::bench::netns::{Netns, Server, retry};
use crate::{process, workspace};

/// User and group ID of `nobody`, because PostgreSQL does not run as root.
const NOBODY: u32 = 65534;
/// The database that `initdb` creates.
const DATABASE: &str = "postgres";
/// Debian's directory with a subdirectory for each version.
const POSTGRES_ROOT: &str = "/usr/lib/postgresql";

pub struct Redis;

impl Database for Redis {
    const NAME: &'static str = "Redis";
    const WORKLOADS: &'static [Workload] = &[
        Workload::new(1, 8_000),
        Workload::new(50, 25_000),
        Workload::new(1, 8_000).with_value(2_000, 20),
        Workload::new(1, 4_000).with_value(1_300, 1),
        Workload::new(1, 4_000).with_value(8_000, 1),
        // All paths together stay below the number of ephemeral ports.
        Workload { reconnects: true, ..Workload::new(1, 2_500) },
    ];

    fn start(netns: Netns, settings: &Settings) -> Result<Server> {
        let mut command = netns.command("redis-server");
        command.args(["--port", &PORT.to_string(), "--protected-mode", "no", "--save", ""]);
        Server::spawn(command.current_dir(&settings.work_dir))
    }

    fn load(route: &Route, workload: Workload, _: &Settings) -> Result<Sample> {
        let benchmark = || {
            let mut command = route.client_command("redis-benchmark");
            command.args(["--csv", "-h", &route.address, "-p", &route.port.to_string()]);
            command
        };

        let mut command = benchmark();
        command.args(["-t", "get"]);
        if let Some(LargeValue { bytes, one_in }) = workload.value {
            // `-r` selects among that many keys. Only the first has a value, and the workloads
            // without `-r` use yet another key.
            let size = bytes.to_string();
            process::capture(benchmark().args(["-t", "set", "-r", "1", "-n", "1", "-d", &size]))?;
            command.args(["-r", &one_in.to_string()]);
        }
        command.args(["-c", &workload.clients.to_string(), "-n", &workload.requests.to_string()]);
        command.args(["-k", if workload.reconnects { "0" } else { "1" }]);

        let text = process::capture(&mut command)?;
        parse_redis(&text).with_context(|| format!("unexpected output of redis-benchmark: {text}"))
    }
}

/// Parses the CSV line with the rate, and the latencies in milliseconds.
fn parse_redis(text: &str) -> Option<Sample> {
    let line = text.lines().find_map(|line| line.strip_prefix("\"GET\","))?;
    let fields = line.split(',').map(|field| field.trim_matches('"').parse().ok());
    let [rate, _mean, _min, p50, _p95, p99, _max] = fields.collect::<Option<Vec<f64>>>()?[..]
    else {
        return None;
    };
    Some(Sample { requests_per_second: rate, p50_micros: p50 * 1e3, p99_micros: p99 * 1e3 })
}

pub struct Postgres;

impl Database for Postgres {
    const NAME: &'static str = "PostgreSQL";
    const WORKLOADS: &'static [Workload] = &[Workload::new(1, 4_000), Workload::new(16, 9_600)];

    fn start(netns: Netns, settings: &Settings) -> Result<Server> {
        let dir = settings.work_dir.join("postgres");
        workspace::create_empty_dir(&dir)?;
        chown(&dir, Some(NOBODY), Some(NOBODY))?;
        let as_nobody = |program: &str| -> Result<Command> {
            let mut command = netns.command("setpriv");
            command.args([format!("--reuid={NOBODY}"), format!("--regid={NOBODY}")]);
            command.arg("--clear-groups").arg(postgres_program(program)?);
            command.env("PGDATA", &dir).env("LC_ALL", "C").current_dir(&dir);
            Ok(command)
        };

        process::capture(as_nobody("initdb")?.args(["--no-sync", "--username=postgres"]))?;
        fs::write(dir.join("pg_hba.conf"), "host all all 0.0.0.0/0 trust\n")?;

        let port = PORT.to_string();
        let server =
            Server::spawn(as_nobody("postgres")?.args(["-h", "*", "-p", &port, "-k", ""]))?;
        let mut fill = as_nobody("pgbench")?;
        fill.args(["--initialize", "--host=127.0.0.1", "--port", &port, "--username=postgres"]);
        fill.arg(DATABASE);
        retry(|| process::capture(&mut fill))?;
        Ok(server)
    }

    fn load(route: &Route, workload: Workload, settings: &Settings) -> Result<Sample> {
        let log_dir = settings.work_dir.join("pgbench");
        workspace::create_empty_dir(&log_dir)?;

        let mut command = route.client_command(&postgres_program("pgbench")?);
        command.args(["--select-only", "--no-vacuum", "--log", "--username=postgres"]);
        command.args(["--host", &route.address, "--port", &route.port.to_string()]);
        command.arg(format!("--client={}", workload.clients));
        command.arg(format!("--transactions={}", workload.requests / workload.clients));
        let text = process::capture(command.arg(DATABASE).current_dir(&log_dir))?;

        let rate = text.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next());
        let rate = rate.with_context(|| format!("unexpected output of pgbench: {text}"))?;

        // The third field of each line of the log is the latency in microseconds.
        let mut micros = Vec::new();
        for entry in fs::read_dir(&log_dir)? {
            for line in fs::read_to_string(entry?.path())?.lines() {
                let latency = line.split(' ').nth(2).and_then(|field| field.parse::<f64>().ok());
                micros.push(latency.with_context(|| format!("a transaction failed: {line}"))?);
            }
        }
        ensure!(!micros.is_empty(), "pgbench logged no transactions");

        Ok(Sample {
            requests_per_second: rate.parse()?,
            p50_micros: percentile(50, &micros),
            p99_micros: percentile(99, &micros),
        })
    }
}

/// Returns the path of a program of the newest PostgreSQL. The server is not on `PATH`.
fn postgres_program(name: &str) -> Result<String> {
    let entries = fs::read_dir(POSTGRES_ROOT).into_iter().flatten().flatten();
    let versions = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let version = versions.max().with_context(|| format!("no PostgreSQL in {POSTGRES_ROOT}"))?;
    Ok(format!("{POSTGRES_ROOT}/{version}/bin/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_rate_and_percentiles_of_redis() {
        let text =
            "\"test\",\"rps\"\n\"GET\",\"4310.5\",\"0.2\",\"0.1\",\"0.25\",\"0.4\",\"0.5\",\"9\"\n";
        let expected = Sample { requests_per_second: 4310.5, p50_micros: 250.0, p99_micros: 500.0 };
        assert_eq!(parse_redis(text), Some(expected));
        assert_eq!(parse_redis("\"GET\",\"4310.5\"\n"), None);
    }
}
