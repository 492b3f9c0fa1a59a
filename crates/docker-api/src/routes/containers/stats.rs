//! Container resource statistics and process lists.

use std::convert::Infallible;
use std::io;
use std::process::Output;
use std::time::{Duration, SystemTime};

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Json, Response};
use futures::stream;
use swarm_api::time::timestamp;
use swarm_docker_types::container::ProcessList;
use swarm_docker_types::container::stats::{
    BlkioEntry, BlkioStats, CpuStats, CpuUsage, MemoryStats, NetworkStats, PidsStats, Stats,
    ThrottlingData,
};
use swarm_docker_types::non_empty;
use swarm_docker_types::time::{nanos_or_zero, rfc3339_or_zero};
use swarm_engine::cgroup::usage::{DiskUsage, Usage};
use swarm_engine::{ContainerState, Phase, Traffic};
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use super::find;
use crate::api::Api;
use crate::error::{Error, Result};
use crate::list::json_line;
use crate::query::Query;
use crate::route::Path;
use crate::version::{DOCKER_29, Version};

/// Interval between streamed samples. Clients compute rates from consecutive samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for `ps`, long enough for a busy host.
const PS_TIMEOUT: Duration = Duration::from_secs(10);
/// Unassigned UID for running `ps`, so that it cannot read process environments regardless of its
/// arguments. Environments may contain secrets.
const UNUSED_UID: u32 = u32::MAX - 1;
/// The kernel reports host CPU time in ticks of 1/100 second.
const NANOS_PER_TICK: u64 = 10_000_000;

/// `GET /containers/{id}/stats`
pub async fn stats(
    State(api): State<Api>,
    Extension(version): Extension<Version>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Response> {
    let container = find(&api, &id)?;
    let is_stream = query.get("stream").is_empty() || query.flag("stream");

    if !is_stream {
        let baseline = if query.flag("one-shot") {
            Sample::default()
        } else {
            take_baseline(&api, &container).await?
        };
        let current = Sample::take(&api, &container).await?;
        return Ok(Json(current.to_stats(&container, &baseline, version)).into_response());
    }

    let initial = (api, container, Sample::default());
    let samples = stream::unfold(initial, move |(api, container, previous)| async move {
        if previous.taken_at.is_some() {
            sleep(SAMPLE_INTERVAL).await;
        }

        // The container may have been removed since the last sample.
        let container = find(&api, &container.id).ok()?;
        let current = Sample::take(&api, &container).await.ok()?;
        let line = json_line(&current.to_stats(&container, &previous, version), "\n");
        Some((Ok::<_, Infallible>(line), (api, container, current)))
    });
    Ok(([(CONTENT_TYPE, "application/json")], Body::from_stream(samples)).into_response())
}

/// Takes the first sample, then waits one interval if the container is running.
async fn take_baseline(api: &Api, container: &ContainerState) -> Result<Sample> {
    let baseline = Sample::take(api, container).await?;
    if container.phase == Phase::Running {
        sleep(SAMPLE_INTERVAL).await;
    }
    Ok(baseline)
}

/// Resource usage at a point in time.
#[derive(Default)]
struct Sample {
    taken_at: Option<SystemTime>,
    usage: Usage,
    traffic: Vec<(String, Traffic)>,
    /// Total host CPU time in nanoseconds.
    host_cpu_nanos: u64,
    /// Total host memory in bytes.
    host_memory: Option<u64>,
}

impl Sample {
    async fn take(api: &Api, container: &ContainerState) -> Result<Self> {
        if container.phase != Phase::Running {
            return Ok(Self::default());
        }

        let usage = api.engine().usage(&container.id).await?;
        let traffic = api.engine().traffic(&container.id).await?;
        let traffic = traffic.into_iter().filter(|(name, _)| name != "lo").collect();

        let stat = tokio::fs::read_to_string("/proc/stat").await.unwrap_or_default();
        let meminfo = tokio::fs::read_to_string("/proc/meminfo").await.unwrap_or_default();
        let host_cpu_nanos = parse_host_cpu(&stat);
        let host_memory = parse_host_memory(&meminfo);

        Ok(Self { taken_at: Some(SystemTime::now()), usage, traffic, host_cpu_nanos, host_memory })
    }

    fn to_stats(&self, container: &ContainerState, previous: &Self, version: Version) -> Stats {
        let usage = &self.usage;
        let limit = container.spec().resources.memory.or(usage.memory_limit).or(self.host_memory);
        let networks =
            self.traffic.iter().map(|(name, traffic)| (name.clone(), network_stats(traffic)));

        Stats {
            id: container.id.clone(),
            name: format!("/{}", container.name),
            os_type: if version >= DOCKER_29 { "linux".to_owned() } else { String::new() },
            read: rfc3339_or_zero(self.taken_at.map(timestamp).as_ref()),
            preread: rfc3339_or_zero(previous.taken_at.map(timestamp).as_ref()),
            pids_stats: PidsStats { current: usage.pids, limit: usage.pids_limit.unwrap_or(0) },
            blkio_stats: blkio_stats(&usage.disks),
            cpu_stats: self.cpu_stats(),
            precpu_stats: previous.cpu_stats(),
            memory_stats: MemoryStats {
                usage: usage.memory,
                max_usage: usage.memory_peak,
                failcnt: usage.memory_failures,
                stats: usage.memory_stats.clone(),
                limit: limit.unwrap_or(0),
            },
            networks: networks.collect(),
            ..Stats::default()
        }
    }

    fn cpu_stats(&self) -> CpuStats {
        let cpus = std::thread::available_parallelism().map_or(1, |cpus| cpus.get());
        CpuStats {
            cpu_usage: CpuUsage {
                total_usage: nanos_or_zero(Some(self.usage.cpu)),
                percpu_usage: self.usage.cpu_per_core.clone(),
                usage_in_kernelmode: nanos_or_zero(Some(self.usage.cpu_system)),
                usage_in_usermode: nanos_or_zero(Some(self.usage.cpu_user)),
            },
            system_cpu_usage: self.host_cpu_nanos,
            online_cpus: if self.taken_at.is_some() { cpus } else { 0 },
            throttling_data: ThrottlingData {
                periods: self.usage.throttling.periods,
                throttled_periods: self.usage.throttling.throttled_periods,
                throttled_time: self.usage.throttling.throttled_nanos,
            },
        }
    }
}

/// Returns the total host CPU time in nanoseconds. The first line of `/proc/stat` has the user,
/// nice, system, idle and other times, summed over all CPUs.
fn parse_host_cpu(stat: &str) -> u64 {
    let line = stat.lines().next().unwrap_or_default();
    let numbers = line.split_whitespace().skip(1).take(8);
    numbers.filter_map(|n| n.parse::<u64>().ok()).sum::<u64>() * NANOS_PER_TICK
}

/// Parses the first line of `/proc/meminfo`, such as `MemTotal:  1024 kB`, into bytes.
fn parse_host_memory(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().next()?.strip_prefix("MemTotal:")?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

fn network_stats(traffic: &Traffic) -> NetworkStats {
    let received = &traffic.received;
    let sent = &traffic.sent;
    NetworkStats {
        rx_bytes: received.bytes,
        rx_packets: received.packets,
        rx_errors: received.errors,
        rx_dropped: received.dropped,
        tx_bytes: sent.bytes,
        tx_packets: sent.packets,
        tx_errors: sent.errors,
        tx_dropped: sent.dropped,
    }
}

fn blkio_stats(disks: &[DiskUsage]) -> BlkioStats {
    let mut bytes = Vec::new();
    for disk in disks {
        for (op, value) in [("read", disk.read_bytes), ("write", disk.written_bytes)] {
            bytes.push(BlkioEntry {
                major: disk.major,
                minor: disk.minor,
                op: op.to_owned(),
                value,
            });
        }
    }
    BlkioStats { io_service_bytes_recursive: non_empty(bytes), ..BlkioStats::default() }
}

/// `GET /containers/{id}/top`: lists the container's processes using the host's `ps`.
pub async fn top(
    State(api): State<Api>,
    Path(id): Path<String>,
    query: Query,
) -> Result<Json<ProcessList>> {
    let container = find(&api, &id)?;
    if container.phase != Phase::Running {
        let message = format!("container {} is not running", container.id);
        return Err(Error::new(StatusCode::CONFLICT, message));
    }

    // The host sees only the processes of the sandbox itself.
    if let Some(runtime) = container.plan().runtime.as_ref().filter(|runtime| runtime.is_gvisor()) {
        let message = format!("runtime {} does not support top: run ps with exec", runtime.name);
        return Err(Error::new(StatusCode::NOT_IMPLEMENTED, message));
    }

    // `ps` sees all processes of the host, and its options can defeat any filter of its output. For
    // example, `-o lstart,uid,pid` shifts the columns, because `lstart` prints five words.
    let args = match query.get("ps_args") {
        "" => "-ef",
        _ if api.is_restricted() => {
            let message = "only admins can pass options to ps: run top without options";
            return Err(Error::new(StatusCode::FORBIDDEN, message));
        }
        args => args,
    };

    let pids = api.engine().processes(&container.id).await?;
    let list = list_processes(args, &pids).await.map_err(|error| {
        Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("ps {args} failed: {error}"))
    })?;
    api.emit_container_event(&container, "top", &[]);
    Ok(Json(list))
}

/// The reason why `ps` did not produce a process list.
#[derive(Debug, thiserror::Error)]
enum PsError {
    #[error("timed out")]
    TimedOut,
    #[error(transparent)]
    Io(#[from] io::Error),
    /// `ps` failed with this message on stderr.
    #[error("{0}")]
    Failed(String),
    #[error("output has no PID column")]
    NoPidColumn,
}

/// Describes the processes `pids` with the columns that `args` select.
async fn list_processes(args: &str, pids: &[i32]) -> Result<ProcessList, PsError> {
    let pid_list = pids.iter().map(i32::to_string).collect::<Vec<_>>().join(",");
    let mut output = run_ps(args, Some(&pid_list)).await?;
    if !output.status.success() {
        // Some options cannot be combined with a PID list.
        output = run_ps(args, None).await?;
    }

    if !output.status.success() {
        // The first line is the error message; the rest is usage text.
        let stderr = String::from_utf8_lossy(&output.stderr);
        let reason = stderr.trim().lines().next().unwrap_or_default();
        return Err(PsError::Failed(reason.trim_start_matches("error: ").to_owned()));
    }

    let text = String::from_utf8_lossy(&output.stdout);
    parse_ps_output(&text, pids).ok_or(PsError::NoPidColumn)
}

/// Runs `ps` with `args`, restricted to the comma-separated `pids` if specified.
async fn run_ps(args: &str, pids: Option<&str>) -> Result<Output, PsError> {
    let mut ps = Command::new("ps");
    ps.args(args.split_whitespace()).args(pids.map(|list| format!("-q{list}")));
    ps.env_remove("NOTIFY_SOCKET").uid(UNUSED_UID).gid(UNUSED_UID).kill_on_drop(true);

    let output = timeout(PS_TIMEOUT, ps.output()).await.map_err(|_| PsError::TimedOut)?;
    Ok(output?)
}

/// Parses `ps` output into titles and the rows for `pids`. The last column may contain spaces.
fn parse_ps_output(text: &str, pids: &[i32]) -> Option<ProcessList> {
    let mut lines = text.lines();
    let titles: Vec<String> = lines.next()?.split_whitespace().map(str::to_owned).collect();
    let pid_column = titles.iter().position(|title| title == "PID")?;

    let mut processes = Vec::new();
    for line in lines {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let pid = fields.get(pid_column).and_then(|pid| pid.parse::<i32>().ok());
        if !pid.is_some_and(|pid| pids.contains(&pid)) {
            continue;
        }

        let Some((columns, rest)) = fields.split_at_checked(titles.len() - 1) else { continue };
        let mut row: Vec<String> = columns.iter().map(|field| (*field).to_owned()).collect();
        row.push(rest.join(" "));
        processes.push(row);
    }

    Some(ProcessList { titles, processes })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn top_lists_only_container_processes() {
        let ps = "UID  PID CMD\nroot 1 init\nroot 20 sh -c x\nroot 201 sleep 1\n";
        let table = json!(parse_ps_output(ps, &[20]).unwrap());
        assert_eq!(table["Titles"], json!(["UID", "PID", "CMD"]));
        assert_eq!(table["Processes"], json!([["root", "20", "sh -c x"]]));
        assert!(parse_ps_output("A B\n1 2\n", &[1]).is_none());
    }

    #[test]
    fn parses_host_cpu_time_and_memory() {
        assert_eq!(parse_host_cpu("cpu  1 2 3 4 5 6 7 8 9 9\ncpu0 1\n"), 36 * NANOS_PER_TICK);
        assert_eq!(parse_host_memory("MemTotal:       2 kB\nMemFree: 1 kB\n"), Some(2048));
    }
}
