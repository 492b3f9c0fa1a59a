//! Benchmarks image builds, pushes and pulls with the Docker CLI against each system, and with
//! `buildah` and `skopeo` on the same machine.

use std::fs::{self, File};
use std::io::Read;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::report::{Metric, Report};
use super::system::System;
use crate::{process, setup};

/// Number of uncached and of cached builds. The median is reported.
const BUILD_RUNS: usize = 5;
/// Dockerfile with twelve steps.
const DOCKERFILE: &str = "\
FROM busybox:latest
WORKDIR /app
ENV MODE=production
COPY conf /etc/app
RUN mkdir -p /var/lib/app
COPY source /app/source
RUN cat source/* > all
RUN wc -c all > size
RUN rm -r source
RUN chown -R 5:5 /var/lib/app
USER 5
CMD [\"cat\", \"size\"]
";
/// Number of incompressible layers in the pushed image, which approximates a large application.
const LAYER_COUNT: usize = 4;
/// Size of each layer in bytes.
const LAYER_SIZE: u64 = 250_000_000;
/// Total size of the layers in MB.
const IMAGE_SIZE_MB: f64 = 1000.0;
/// Registry address, in the network namespace of the measured node.
const REGISTRY_ADDR: &str = "localhost:5999";
/// Timeout for the registry to start.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Temporary directory with the build contexts and other benchmark data. Removed on drop.
pub struct WorkDir(PathBuf);

impl WorkDir {
    /// Creates the directory and the build contexts.
    pub fn new() -> Result<Self> {
        let dir = Self(std::env::temp_dir().join(format!("xtask-images-{}", std::process::id())));
        let write = |name: &str, text: &str| fs::write(dir.0.join(name), text);
        for part in ["small/conf", "small/source", "large"] {
            fs::create_dir_all(dir.0.join(part))?;
        }

        write("small/Dockerfile", DOCKERFILE)?;
        write("small/conf/app.conf", "listen 80\n")?;
        for number in 0..500 {
            let text = format!("line of file {number}\n").repeat(500);
            write(&format!("small/source/{number}"), &text)?;
        }

        let mut dockerfile = "FROM busybox:latest\n".to_owned();
        for number in 0..LAYER_COUNT {
            let mut file = File::create(dir.0.join(format!("large/{number}")))?;
            std::io::copy(&mut File::open("/dev/urandom")?.take(LAYER_SIZE), &mut file)?;
            dockerfile += &format!("COPY {number} /\n");
        }
        write("large/Dockerfile", &dockerfile)?;
        Ok(dir)
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        // `buildah` and `skopeo` leave a bind mount on each storage directory.
        for storage in ["containers", "containers-2"] {
            let mounted = self.path(&format!("{storage}/overlay"));
            let _ = Command::new("umount").arg(mounted).stderr(Stdio::null()).status();
        }
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// An empty registry running in the network namespace of a process.
struct Registry(Child);

impl Registry {
    fn start(dir: &WorkDir, pid: u32) -> Result<Self> {
        let data = dir.path("registry");
        let file = dir.path("registry.yml");
        let _ = fs::remove_dir_all(&data);
        let storage = format!("storage: {{filesystem: {{rootdirectory: {data}}}}}");
        let text = format!("version: 0.1\n{storage}\nhttp: {{addr: '{REGISTRY_ADDR}'}}\n");
        fs::write(&file, text)?;

        let mut command = in_netns(pid, "docker-registry");
        command.args(["serve", &file]).stdout(Stdio::null()).stderr(Stdio::null());
        let registry = Self(command.spawn().context("failed to start registry")?);

        let start_time = Instant::now();
        let address = format!("http://{REGISTRY_ADDR}/v2/");
        let probe = ["wget", "-q", "-O", "-", &address];
        while !process::succeeds(in_netns(pid, "busybox").args(probe)) {
            if start_time.elapsed() > REGISTRY_TIMEOUT {
                bail!("registry did not respond within {} s", REGISTRY_TIMEOUT.as_secs());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(registry)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a command that runs in the network namespace of process `pid`.
fn in_netns(pid: u32, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.args([&format!("--net=/proc/{pid}/ns/net"), program]);
    command
}

fn time_command(mut command: Command) -> Result<f64> {
    let start_time = Instant::now();
    process::capture(&mut command)?;
    Ok(start_time.elapsed().as_secs_f64())
}

/// Measures uncached and cached builds with one tool.
fn measure_builds(
    name: &str,
    report: &mut Report,
    build: impl Fn(&[&str]) -> Command,
) -> Result<()> {
    // Warm up the page cache.
    process::capture(&mut build(&["--no-cache"]))?;

    let cases: [(&str, &[&str]); 2] =
        [("build of 12 steps", &["--no-cache"]), ("cached build of 12 steps", &[])];
    for (label, flags) in cases {
        let values: Result<_> = (0..BUILD_RUNS).map(|_| time_command(build(flags))).collect();
        report.add(Metric::for_system(name, label, "s", values?));
    }
    Ok(())
}

/// Runs the measurements on the first node and adds them to the report.
pub fn measure(system: &dyn System, dir: &WorkDir, report: &mut Report) -> Result<()> {
    let host = format!("unix://{}", system.docker_socket()?.display());
    let docker = |args: &[&str]| {
        let mut command = crate::setup::tools::with_docker("docker");
        command.args(["--host", &host]).args(args).env("DOCKER_BUILDKIT", "0");
        command
    };

    let small = dir.path("small");
    let large = dir.path("large");
    measure_builds(system.name(), report, |flags| {
        docker(&[&["build", "-q", "-t", "small"], flags, &[&small]].concat())
    })?;

    let image = format!("{REGISTRY_ADDR}/large");
    process::capture(&mut docker(&["build", "-q", "-t", &image, &large]))?;
    let _registry = Registry::start(dir, system.daemon_pid()?)?;
    let push = time_command(docker(&["push", &image]))?;

    // Existing layers would be skipped by the pull, including those in the build cache.
    process::capture(&mut docker(&["rmi", &image]))?;
    process::capture(&mut docker(&["builder", "prune", "-af"]))?;
    let pull = time_command(docker(&["pull", &image]))?;
    report_throughput(system.name(), report, push, pull);
    Ok(())
}

fn report_throughput(name: &str, report: &mut Report, push_secs: f64, pull_secs: f64) {
    report.add(Metric::for_system(name, "push of 1 GB", "MB/s", vec![IMAGE_SIZE_MB / push_secs]));
    report.add(Metric::for_system(name, "pull of 1 GB", "MB/s", vec![IMAGE_SIZE_MB / pull_secs]));
}

/// Measures the daemonless tools `buildah` and `skopeo`. `base` is an archive of the base image.
pub fn measure_daemonless(base: &str, dir: &WorkDir, report: &mut Report) -> Result<()> {
    let missing: Vec<&str> =
        ["buildah", "skopeo"].into_iter().filter(|name| !process::is_installed(name)).collect();
    if !missing.is_empty() {
        setup::install(&missing)?;
    }

    let root = dir.path("containers");
    let run_root = dir.path("run");
    let storage = format!("containers-storage:[overlay@{root}+{run_root}]");
    let archive = format!("docker-archive:{base}");
    process::capture(&mut skopeo_copy(&archive, &format!("{storage}localhost/busybox:latest")))?;

    let buildah = |flags: &[&str], image: &str| {
        let mut command = Command::new("buildah");
        command.args(["--root", &root, "--runroot", &run_root, "--storage-driver", "overlay"]);
        // Without host networking, a build step would leave a bridge and firewall rules on this
        // machine.
        command.args(["bud", "-q", "--layers", "--pull-never", "--network", "host"]);
        command.args(["-t", image]).args(flags).arg(dir.path(image));
        command
    };
    measure_builds("buildah", report, |flags| buildah(flags, "small"))?;
    process::capture(&mut buildah(&[], "large"))?;

    let _registry = Registry::start(dir, std::process::id())?;
    let remote = format!("docker://{REGISTRY_ADDR}/large");
    let push = time_command(skopeo_copy(&format!("{storage}localhost/large"), &remote))?;

    // Pull into empty storage, because existing layers would be skipped.
    let empty_storage = format!("containers-storage:[overlay@{root}-2+{run_root}-2]");
    let pull = time_command(skopeo_copy(&remote, &format!("{empty_storage}localhost/large")))?;
    report_throughput("skopeo", report, push, pull);
    Ok(())
}

fn skopeo_copy(from: &str, to: &str) -> Command {
    let mut command = Command::new("skopeo");
    command.args(["copy", "-q", "--src-tls-verify=false", "--dest-tls-verify=false", from, to]);
    command
}
