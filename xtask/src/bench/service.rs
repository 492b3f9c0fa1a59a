//! Start times of services and the memory of a node, and the timing functions of all cases. Services
//! are created with each system's native client.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::case::Settings;
use super::report::{Metric, Report};
use super::system::{IMAGE, System};
use super::{containers, memory};
use crate::process;

/// Service flags. The tasks ignore SIGTERM and are killed after one second.
const SERVICE_FLAGS: [&str; 2] = ["--stop-grace-period", "1s"];
/// Cases as (nodes, tasks, runs). The median of the runs is reported.
const CASES: &[(usize, usize, usize)] = &[(1, 1, 5), (1, 10, 3), (1, 100, 3), (3, 30, 3)];
const QUICK_CASES: &[(usize, usize, usize)] = &[(1, 1, 1), (3, 3, 1)];
/// Timeout for starting or removing a service. The slowest system takes about 30 seconds.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Maximum time to wait for idle CPUs, because other processes may be using the machine.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Measures standalone containers, services of each size, and the memory of the daemon.
pub fn measure(system: &mut dyn System, settings: &Settings, report: &mut Report) -> Result<()> {
    memory::evict(&system.daemon_executables()?)?;

    let mut nodes_up = 0;
    for &(nodes, tasks, runs) in settings.size(QUICK_CASES, CASES) {
        if nodes != nodes_up {
            system.up(nodes)?;
            nodes_up = nodes;
            // Unpack the image and create the resources that the first task needs.
            warm_up(system, nodes)?;
            if nodes == 1 {
                measure_memory(system, 0, report)?;
                containers::measure_commands(system, settings, report)?;
            }
        }

        let mut seconds = Vec::new();
        for run in 0..runs {
            let is_last_run = run + 1 == runs;
            let name = format!("bench-{tasks}-{run}");
            seconds.push(time_service_create(system, &name, tasks, &[])?);
            if is_last_run && tasks == 100 {
                measure_memory(system, tasks, report)?;
            }
            remove_service(system, &name)?;
        }
        report.add(Metric::start_time(system.name(), nodes, tasks, seconds));
    }
    Ok(())
}

/// Runs tasks on every node once before measuring.
pub fn warm_up(system: &dyn System, nodes: usize) -> Result<()> {
    time_service_create(system, "bench-warm", 4 * nodes, &[])?;
    remove_service(system, "bench-warm")
}

/// Creates a service and returns the seconds until `service ls` reports all tasks as running.
pub fn time_service_create(
    system: &dyn System,
    name: &str,
    tasks: usize,
    flags: &[&str],
) -> Result<f64> {
    let count = tasks.to_string();
    let mut args = vec!["service", "create", "--detach", "--name", name, "--replicas", &count];
    args.extend(SERVICE_FLAGS);
    args.extend(flags);
    args.extend(system.create_flags());
    args.push(IMAGE);
    let task_command = task_command();
    args.extend(task_command.iter().map(String::as_str));
    let mut create_cmd = system.cli_command(&args)?;

    let filter = format!("name={name}");
    let mut list_cmd =
        system.cli_command(&["service", "ls", "--filter", &filter, "--format", "{{.Replicas}}"])?;
    let expected = format!("{tasks}/{tasks}");

    let start = Instant::now();
    process::capture(&mut create_cmd)?;
    loop {
        let replicas = process::capture(&mut list_cmd)?;
        if replicas.split_whitespace().next() == Some(&expected) {
            return Ok(start.elapsed().as_secs_f64());
        }
        if start.elapsed() > TIMEOUT {
            let replicas = replicas.trim();
            bail!("{} had {replicas} running tasks of {name} after {TIMEOUT:?}", system.name());
        }
        sleep(POLL_INTERVAL);
    }
}

/// Removes a service and waits for cleanup, so that it does not affect the next measurement.
pub fn remove_service(system: &dyn System, name: &str) -> Result<()> {
    process::capture(&mut system.cli_command(&["service", "rm", name])?)?;

    let start = Instant::now();
    while !task_pids().is_empty() {
        if start.elapsed() > TIMEOUT {
            bail!("{} is still running tasks of {name} after {TIMEOUT:?}", system.name());
        }
        sleep(Duration::from_millis(100));
    }
    wait_for_idle_cpu();
    Ok(())
}

/// Returns the command of every measured task. Its duration identifies the processes of this
/// invocation on the machine.
fn task_command() -> [String; 2] {
    ["sleep".to_owned(), format!("86397.{}", std::process::id())]
}

/// Returns the PIDs of the tasks that [`time_service_create`] started.
pub fn task_pids() -> Vec<u32> {
    let command = task_command();
    let tasks = memory::processes().into_iter().filter(|process| process.args == command);
    tasks.map(|process| process.pid).collect()
}

/// Returns the seconds that a command takes. Earlier work, including its writes to the disk, has
/// finished when it starts.
pub fn time_when_idle(command: &mut Command) -> Result<f64> {
    capture_when_idle(command).map(|(_, seconds)| seconds)
}

/// Like [`time_when_idle`], and also returns the command's output.
pub fn capture_when_idle(command: &mut Command) -> Result<(String, f64)> {
    process::capture(&mut Command::new("sync"))?;
    wait_for_idle_cpu();

    let start = Instant::now();
    let output = process::capture(command)?;
    Ok((output, start.elapsed().as_secs_f64()))
}

/// Waits until the CPUs are idle, because container cleanup continues after the processes exit.
pub fn wait_for_idle_cpu() {
    let start = Instant::now();
    while start.elapsed() < IDLE_TIMEOUT {
        let Ok(before) = busy_seconds() else { return };
        sleep(Duration::from_millis(500));
        // Less than 10% of one CPU is considered idle.
        if busy_seconds().is_ok_and(|after| after - before < 0.045) {
            return;
        }
    }
}

/// Returns the total busy time of all CPUs of the machine, with a resolution of 10 ms.
pub fn busy_seconds() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/stat").context("failed to read /proc/stat")?;
    let numbers = text.lines().next().unwrap_or_default().split_whitespace().skip(1);
    let numbers: Vec<u64> = numbers.filter_map(|number| number.parse().ok()).collect();

    // The columns are user, nice, system, idle, iowait, irq, softirq and steal. The guest times
    // that follow are already included in user and nice.
    let idle: u64 = numbers.iter().skip(3).take(2).sum();
    let ticks = numbers.iter().take(8).sum::<u64>().saturating_sub(idle);
    Ok(ticks as f64 / 100.0)
}

fn measure_memory(system: &dyn System, tasks: usize, report: &mut Report) -> Result<()> {
    let usage = system.measure_memory()?;
    let mut add = |label: &str, kib: f64| report.add(Metric::memory(system.name(), label, kib));
    add(&format!("memory of the daemon with {tasks} tasks"), usage.daemons_kib as f64);
    add(&format!("anonymous part with {tasks} tasks"), usage.anonymous_kib as f64);

    let total = usage.daemons_kib + usage.helpers_kib + usage.shims_kib;
    add(&format!("memory of all processes with {tasks} tasks"), total as f64);
    if tasks > 0 {
        add("memory of the shim per task", usage.shims_kib as f64 / tasks as f64);
    }
    Ok(())
}
