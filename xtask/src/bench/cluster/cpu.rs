//! CPU time of lab hosts. It is read from each host's cgroup, so it includes the helper processes,
//! shims and containers.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::lab::Host;

/// Mount points of the unified hierarchy with cgroup v2 and in hybrid mode.
const UNIFIED_ROOTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];
const MANAGER: &str = "m1";

/// CPU time in seconds.
#[derive(Debug)]
pub struct CpuTimes {
    pub manager: f64,
    pub workers: Vec<f64>,
}

impl CpuTimes {
    /// Returns the time used after `earlier` was read.
    pub fn since(&self, earlier: &Self) -> Self {
        let workers = self.workers.iter().zip(&earlier.workers).map(|(now, then)| now - then);
        Self { manager: self.manager - earlier.manager, workers: workers.collect() }
    }

    pub fn total(&self) -> f64 {
        self.manager + self.workers.iter().sum::<f64>()
    }
}

/// The `cpu.stat` files of a lab with one manager.
pub struct CpuMeter {
    manager: PathBuf,
    workers: Vec<PathBuf>,
}

impl CpuMeter {
    pub fn new(hosts: &[Host]) -> Result<Self> {
        let manager = hosts.iter().find(|host| host.name == MANAGER).context("no manager found")?;
        let workers = hosts.iter().filter(|host| host.name != MANAGER).map(stat_file);
        Ok(Self { manager: stat_file(manager)?, workers: workers.collect::<Result<_>>()? })
    }

    pub fn read(&self) -> Result<CpuTimes> {
        let workers = self.workers.iter().map(|path| read_usage(path)).collect::<Result<_>>()?;
        Ok(CpuTimes { manager: read_usage(&self.manager)?, workers })
    }
}

/// Returns the `cpu.stat` file of a host's cgroup, which is the parent of its daemon's cgroup.
fn stat_file(host: &Host) -> Result<PathBuf> {
    let pid = host.pid.with_context(|| format!("swarmd is not running on {}", host.name))?;
    let cgroups = read(Path::new(&format!("/proc/{pid}/cgroup")))?;

    // In `/proc/PID/cgroup`, the line of the unified hierarchy has ID 0 and no controllers.
    let daemon_cgroup = cgroups.lines().find_map(|line| line.strip_prefix("0::/"));
    if let Some(host_cgroup) = daemon_cgroup.and_then(|path| Path::new(path).parent()) {
        for root in UNIFIED_ROOTS {
            let file = Path::new(root).join(host_cgroup).join("cpu.stat");
            if file.exists() {
                return Ok(file);
            }
        }
    }
    bail!("measuring CPU time requires the unified cgroup hierarchy")
}

fn read_usage(path: &Path) -> Result<f64> {
    let text = read(path)?;
    let usage = text.lines().find_map(|line| line.strip_prefix("usage_usec ")?.parse::<f64>().ok());
    Ok(usage.with_context(|| format!("no usage_usec in {}", path.display()))? / 1e6)
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("failed to read {}", path.display()))
}
