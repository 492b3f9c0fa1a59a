//! Scale benchmark with a thousand or more simulated nodes. Measures a large deployment, the idle
//! cluster, the replacement and the stop of single tasks, and a leader change.
//!
//! The three [`managers`] are processes with real stores, disks and TLS listeners. The nodes are
//! simulated in this process: each [`agent`] has its own certificate and connection, and speaks the
//! whole session protocol, but starts no containers and configures no networks.
//!
//! `fleet-bench DIR AGENTS TASKS [--no-clients]` creates `DIR`, which must not exist, and removes
//! it on exit. It prints one tab-separated line per metric: name, unit and value. It fails if a task
//! is evicted or a phase does not finish.
#![forbid(unsafe_code)]

mod agent;
mod clients;
mod cluster;
mod managers;
mod phases;
mod process;
#[cfg(test)]
mod tests;
mod workload;

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use swarm_allocator as _;
use tokio::runtime::Runtime;

use crate::cluster::Cluster;
use crate::workload::{REPLICAS, Workload};

/// Timeout for each benchmark phase.
const WAIT_TIMEOUT: Duration = Duration::from_secs(900);

const USAGE: &str =
    "usage: fleet-bench DIR AGENTS TASKS [--no-clients], where TASKS is a multiple of 100";

fn main() -> Result<(), String> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let runtime = Runtime::new().unwrap();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["manager", dir, number, agents, first_addr] => {
            let (number, agents) = (number.parse().unwrap(), agents.parse().unwrap());
            runtime.block_on(managers::run(Path::new(dir), number, agents, first_addr));
            Ok(())
        }
        [dir, agents, tasks, ref flags @ ..] if matches!(flags, [] | ["--no-clients"]) => {
            let agents = agents.parse::<NonZeroUsize>().map_err(|_| USAGE)?.get();
            let tasks = tasks.parse::<NonZeroUsize>().map_err(|_| USAGE)?.get();
            if !tasks.is_multiple_of(REPLICAS) {
                return Err(USAGE.into());
            }
            let workload = Workload { agents, tasks, has_clients: flags.is_empty() };

            // Each node needs a socket here and one on a manager, which inherits the limit.
            let maximum = getrlimit(Resource::Nofile).maximum;
            setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();

            std::fs::create_dir(dir).map_err(|_| "DIR must be a new directory")?;
            let _scratch = ScratchDir(dir);
            runtime.block_on(measure(Path::new(dir), workload))
        }
        _ => Err(USAGE.into()),
    }
}

/// Directory that is removed on drop, even if the benchmark fails.
struct ScratchDir<'a>(&'a str);

impl Drop for ScratchDir<'_> {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.0);
    }
}

async fn measure(dir: &Path, workload: Workload) -> Result<(), String> {
    let mut cluster = Cluster::start(dir, workload);

    phases::register(&cluster).await?;
    let evicted = phases::deploy(&cluster).await?;
    phases::idle(&cluster).await?;
    phases::replace_tasks(&cluster).await?;
    phases::stop_task(&cluster).await?;
    phases::change_leader(&mut cluster).await?;

    // The other phases are still worth measuring after an eviction.
    if evicted > 0 { Err(format!("the deployment evicted {evicted} tasks")) } else { Ok(()) }
}
