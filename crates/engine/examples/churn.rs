//! Benchmarks the container lifecycle: CPU and wall time of create, start, wait and remove, both
//! sequentially and concurrently, and the memory usage of an idle shim.
//!
//! Run as root: `cargo run --release -p swarm-engine --example churn --
//! target/release/swarmd-shim`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use swarm_engine::{ContainerSpec, Engine, EngineConfig, EngineError, RemoveVolumes, Rootfs};
use swarm_image::RegistryAccess;

const SERIAL_RUNS: u32 = 50;
const PARALLEL_RUNS: usize = 100;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let shim: PathBuf = std::env::args().nth(1).ok_or("usage: churn SHIM")?.into();
    let dir = tempfile::tempdir()?;
    let layer = dir.path().join("layer");
    std::fs::create_dir_all(layer.join("bin"))?;
    std::fs::copy("/bin/busybox", layer.join("bin/busybox"))?;
    let config = EngineConfig {
        root: dir.path().join("root"),
        run_dir: dir.path().join("run"),
        shim_path: shim.canonicalize()?,
        runtime: Default::default(),
        cgroup_parent: "swarm-engine-churn".to_owned(),
        registries: RegistryAccess::default(),
        plugin_dirs: Vec::new(),
    };
    let engine = Engine::open(config.clone()).await?;
    let _cleanup = CgroupCleanup(config.cgroup_parent.clone());
    let rootfs = Rootfs { id: "busybox".to_owned(), layers: vec![layer], ..Rootfs::default() };
    run_lifecycle(&engine, &rootfs).await?;

    let (started_at, cpu_before) = (Instant::now(), cpu_time());
    for _ in 0..SERIAL_RUNS {
        run_lifecycle(&engine, &rootfs).await?;
    }
    let wall = started_at.elapsed() / SERIAL_RUNS;
    println!("sequential: {wall:?} wall, {:?} CPU each", (cpu_time() - cpu_before) / SERIAL_RUNS);

    let (started_at, cpu_before) = (Instant::now(), cpu_time());
    let starts = (0..PARALLEL_RUNS).map(|_| start(&engine, &rootfs, &["sleep", "1000"]));
    let ids = futures::future::try_join_all(starts).await?;
    println!("{PARALLEL_RUNS} concurrent: {:?} until all are running", started_at.elapsed());
    let mut shim_pss_kib = Vec::new();
    for state in engine.list() {
        shim_pss_kib.extend(state.pid.and_then(parent_pid).and_then(pss_kib));
    }
    let mean = shim_pss_kib.iter().sum::<u64>() / shim_pss_kib.len().max(1) as u64;
    println!("idle shim: {mean} KiB PSS (mean of {})", shim_pss_kib.len());
    let started_at = Instant::now();
    let removals = ids.iter().map(|id| stop_and_remove(&engine, id));
    futures::future::try_join_all(removals).await?;
    println!("{PARALLEL_RUNS} concurrent: {:?} until all are removed", started_at.elapsed());
    println!(
        "{PARALLEL_RUNS} concurrent: {:?} CPU each",
        (cpu_time() - cpu_before) / PARALLEL_RUNS as u32
    );
    let single = start(&engine, &rootfs, &["sleep", "1000"]).await?;
    let single_pss = engine.inspect(&single)?.pid.and_then(parent_pid).and_then(pss_kib);
    println!("single idle shim: {} KiB PSS", single_pss.unwrap_or(0));
    stop_and_remove(&engine, &single).await?;
    Ok(())
}

/// Kills leftover containers and removes their cgroups if the benchmark fails.
struct CgroupCleanup(String);

impl Drop for CgroupCleanup {
    fn drop(&mut self) {
        for dir in swarm_engine::cgroup::directories(&self.0) {
            for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
                let name = entry.file_name();
                swarm_engine::cgroup::kill(&format!("{}/{}", self.0, name.to_string_lossy()));
            }
        }
        let _ = swarm_engine::cgroup::remove(&self.0);
    }
}

/// Creates, starts, waits for and removes one container.
async fn run_lifecycle(engine: &Engine, rootfs: &Rootfs) -> Result<(), EngineError> {
    let id = start(engine, rootfs, &["true"]).await?;
    engine.wait(&id).await?;
    engine.remove(&id, RemoveVolumes::Anonymous).await
}

async fn start(engine: &Engine, rootfs: &Rootfs, args: &[&str]) -> Result<String, EngineError> {
    let cmd = std::iter::once("/bin/busybox").chain(args.iter().copied());
    let cmd = cmd.map(str::to_owned).collect();
    let spec = ContainerSpec { cmd, ..ContainerSpec::default() };
    let container = engine.create_with_rootfs(spec, rootfs.clone()).await?;
    engine.start(&container.id).await?;
    Ok(container.id)
}

async fn stop_and_remove(engine: &Engine, id: &str) -> Result<(), EngineError> {
    engine.stop(id, None, Some(Duration::ZERO)).await?;
    engine.remove(id, RemoveVolumes::Anonymous).await
}

/// Returns the CPU time of this process and its reaped children.
fn cpu_time() -> Duration {
    let rusage = |target| {
        // SAFETY: an all-zero `rusage` is valid, and `getrusage` overwrites it.
        let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
        // SAFETY: the pointer refers to a valid `rusage`.
        unsafe { libc::getrusage(target, &mut usage) };
        let time = |t: libc::timeval| {
            Duration::from_secs(t.tv_sec as u64) + Duration::from_micros(t.tv_usec as u64)
        };
        time(usage.ru_utime) + time(usage.ru_stime)
    };
    rusage(libc::RUSAGE_SELF) + rusage(libc::RUSAGE_CHILDREN)
}

fn parent_pid(pid: i32) -> Option<i32> {
    read_proc_field(Path::new(&format!("/proc/{pid}/status")), "PPid:").map(|pid| pid as i32)
}

/// Returns the proportional set size in KiB.
fn pss_kib(pid: i32) -> Option<u64> {
    read_proc_field(Path::new(&format!("/proc/{pid}/smaps_rollup")), "Pss:")
}

fn read_proc_field(path: &Path, name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(path).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}
