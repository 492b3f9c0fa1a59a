//! A cluster of realistic shape: many small stacks, each with its own network, secret and health
//! checks, and one network that they share. Everyday commands are timed with one stack and with all,
//! and should cost nearly the same. One node runs everything, so its networks are as large as possible.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::case::Settings;
use super::report::{Metric, Report};
use super::service::{busy_seconds, wait_for_idle_cpu};
use super::system::{IMAGE, System, docker_command};
use crate::process;

const SERVICES_PER_STACK: usize = 2;
/// The stack whose commands are timed, and one of its services.
const STACK: &str = "app0";
const SERVICE: &str = "app0_web";
/// Timeout for all tasks to become healthy.
const TIMEOUT: Duration = Duration::from_secs(900);
/// Interval between counts of the healthy tasks. Each lists all containers, which is not free.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a command is not repeated again. One update takes Docker several seconds.
const SAMPLING_TIME: Duration = Duration::from_secs(5);

/// Deploys the stacks, and measures the commands, the idle node and a reboot.
pub fn measure(system: &mut dyn System, settings: &Settings, report: &mut Report) -> Result<()> {
    let stacks = settings.size(3, 100);
    let file = settings.work_dir.join("stacks.yml");
    fs::write(&file, compose_file())?;
    fs::write(settings.work_dir.join("token"), "not a secret")?;

    system.up(1)?;
    let socket = system.docker_socket()?;
    let create = ["network", "create", "--driver=overlay", "--subnet=10.200.0.0/22", "shared"];
    process::capture(&mut system.cli_command(&create)?)?;

    let mut deployed = 0;
    for count in [1, stacks] {
        for number in deployed..count {
            process::capture(&mut deploy_command(system, &file, &format!("app{number}"))?)?;
        }
        deployed = count;
        wait_until_healthy(&socket, count)?;
        measure_commands(system, settings, &file, count, report)?;
    }

    measure_idle(system, settings.size(2, 60), stacks, report)?;

    system.power_off()?;
    let start = Instant::now();
    system.boot()?;
    wait_until_healthy(&socket, stacks)?;
    let label = format!("reboot until {stacks} stacks are healthy");
    report.add(Metric::for_system(system.name(), &label, "s", vec![start.elapsed().as_secs_f64()]));

    // Removing the containers one by one would take minutes.
    system.power_off()
}

/// Returns a stack of two web servers that serve a secret to their health check. The short start
/// interval and monitor period keep fixed delays from hiding the cost of an update.
fn compose_file() -> String {
    let mut services = String::new();
    for (name, networks) in [("web", "default, shared"), ("db", "default")] {
        services += &format!(
            r#"
  {name}:
    image: {IMAGE}
    command: ["sh", "-c", "seq 1000; exec httpd -f -p 8080 -h /run/secrets"]
    stop_signal: SIGKILL
    networks: [{networks}]
    secrets: [token]
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8080/token"]
      interval: 30s
      start_period: 10m
      start_interval: 100ms
    deploy:
      update_config: {{monitor: 1ms}}"#
        );
    }

    let rest = "networks: {shared: {external: true}}\nsecrets: {token: {file: ./token}}";
    format!("services:{services}\n{rest}\n")
}

fn deploy_command(system: &dyn System, file: &Path, stack: &str) -> Result<Command> {
    let file = file.to_str().context("the scratch directory is not valid UTF-8")?;
    system.cli_command(&["stack", "deploy", "--detach", "--resolve-image=never", "-c", file, stack])
}

/// Waits until the containers of `stacks` stacks are healthy. It asks the node, because the managers
/// still list the tasks from before a reboot as running.
fn wait_until_healthy(socket: &Path, stacks: usize) -> Result<()> {
    let expected = stacks * SERVICES_PER_STACK;
    let mut list = docker_command(socket, &["ps", "--quiet", "--filter=health=healthy"]);

    let start = Instant::now();
    loop {
        // The command fails until the daemon has started.
        let healthy = process::capture(&mut list).map_or(0, |ids| ids.lines().count());
        if healthy == expected {
            return Ok(());
        }
        if start.elapsed() > TIMEOUT {
            bail!("{healthy} of {expected} containers are healthy after {TIMEOUT:?}");
        }
        sleep(POLL_INTERVAL);
    }
}

fn measure_commands(
    system: &dyn System,
    settings: &Settings,
    file: &Path,
    stacks: usize,
    report: &mut Report,
) -> Result<()> {
    let mut update = vec!["service", "update", "--force", "--quiet", SERVICE];
    update.extend(system.create_flags());
    let commands = [
        ("unchanged deployment", deploy_command(system, file, STACK)?),
        ("service logs --tail", system.cli_command(&["service", "logs", "--tail=10", SERVICE])?),
        ("update of one service", system.cli_command(&update)?),
    ];

    let size = if stacks == 1 { "1 stack".to_owned() } else { format!("{stacks} stacks") };
    wait_for_idle_cpu();
    for (name, mut command) in commands {
        let samples = sample_ms(&mut command, settings.size(1, 15))?;
        report.add(Metric::for_system(system.name(), &format!("{name}, {size}"), "ms", samples));
    }
    Ok(())
}

/// Times `command` `count` times, or for [`SAMPLING_TIME`], but at least once.
fn sample_ms(command: &mut Command, count: usize) -> Result<Vec<f64>> {
    let deadline = Instant::now() + SAMPLING_TIME;
    let mut samples = Vec::new();
    while samples.len() < count && Instant::now() < deadline {
        let start = Instant::now();
        process::capture(command)?;
        samples.push(start.elapsed().as_secs_f64() * 1000.0);
    }
    Ok(samples)
}

/// Measures the whole machine, which includes the health checks and the kernel's work for the node.
fn measure_idle(
    system: &dyn System,
    seconds: u64,
    stacks: usize,
    report: &mut Report,
) -> Result<()> {
    process::capture(&mut Command::new("sync"))?;
    let written_before = written_kb()?;
    let busy_before = busy_seconds()?;

    sleep(Duration::from_secs(seconds));
    let busy = busy_seconds()? - busy_before;
    // Writes that are still in the page cache belong to this period too.
    process::capture(&mut Command::new("sync"))?;
    let written = written_kb()? - written_before;

    let seconds = seconds as f64;
    for (name, unit, value) in [
        ("idle CPU", "% of a core", busy / seconds * 100.0),
        ("idle disk writes", "kB per minute", written / seconds * 60.0),
    ] {
        let label = format!("{name}, {stacks} stacks");
        report.add(Metric::for_system(system.name(), &label, unit, vec![value]));
    }
    Ok(())
}

/// Returns the amount of data that the machine has written to block devices.
fn written_kb() -> Result<f64> {
    let text = fs::read_to_string("/proc/vmstat").context("failed to read /proc/vmstat")?;
    let kib = text.lines().find_map(|line| line.strip_prefix("pgpgout ")?.parse::<f64>().ok());
    Ok(kib.context("no pgpgout in /proc/vmstat")? * 1.024)
}
