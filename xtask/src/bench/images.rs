//! Builds, pulls and deployments of a large [application], with the same Docker CLI and Buildx
//! against each system.

mod application;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};

use self::application::{Application, PORT};
use super::case::Settings;
use super::metric::{FLOOR, SUBJECT};
use super::netns::{Server, retry};
use super::report::{Metric, Report};
use super::service::{time_when_idle, wait_for_idle_cpu};
use super::system::{Node, System};
use crate::setup::tools;
use crate::{process, workspace};

const UNCACHED_BUILD: &str = "build without cache";
const REBUILD: &str = "rebuild after changing one file";
const NATIVE_REBUILD: &str = "rebuild after changing one file, with the own client";
const LIMITED_PULL: &str = "pull and run at 200 Mbit/s";
const UNLIMITED_PULL: &str = "pull and run, unlimited";
const DEPLOYMENT: &str = "changed source until three nodes serve it";

const LIMITED_BITS_PER_SECOND: u64 = 200_000_000;
/// Address of the registry on each node. Both systems accept plain HTTP on loopback.
const REGISTRY: &str = "127.0.0.1:5999";
/// Number of source changes per run. The median is reported.
const CHANGES: usize = 3;

/// Measures the first build in an empty store, and builds after a change in the last `COPY`.
pub fn measure_build(
    system: &mut dyn System,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    let application = Application::prepare(settings)?;
    system.up(1)?;

    let mut build = build_command(system, settings, &application, "application")?;
    let seconds = time_when_idle(&mut build)?;
    report.add(Metric::for_system(system.name(), UNCACHED_BUILD, "s", vec![seconds]));

    let rebuilds = time_rebuilds(system, settings, &application, &mut build, "docker")?;
    report.add(Metric::for_system(system.name(), REBUILD, "s", rebuilds.clone()));

    let mut native_rebuilds = rebuilds;
    if system.name() == SUBJECT {
        let mut build = system.cli_command(&["build", "--quiet", "--tag", "application"])?;
        // Each client sends the whole context once.
        process::capture(build.arg(&application.context))?;
        native_rebuilds = time_rebuilds(system, settings, &application, &mut build, "native")?;
    }
    report.add(Metric::for_system(system.name(), NATIVE_REBUILD, "s", native_rebuilds));
    application.set_version("initial")
}

/// Times `build` after each of several changes, whose texts start with `prefix`.
fn time_rebuilds(
    system: &dyn System,
    settings: &Settings,
    application: &Application,
    build: &mut Command,
    prefix: &str,
) -> Result<Vec<f64>> {
    let mut rebuilds = Vec::new();
    for change in 0..settings.size(1, CHANGES) {
        let version = format!("{prefix}-{change}");
        application.set_version(&version)?;
        rebuilds.push(time_when_idle(build)?);

        // A stale cache hit would be fast too.
        let read = ["run", "--rm", "application", "cat", "/app/index.html"];
        let content = process::capture(&mut system.docker_command(&read)?)?;
        ensure!(content == version, "the image has {content:?} instead of {version:?}");
    }
    Ok(rebuilds)
}

/// Measures a copy of the build context with `tar`, and a `stat` of each of its files.
pub fn build_floor(settings: &Settings, report: &mut Report) -> Result<()> {
    let application = Application::prepare(settings)?;
    let context = std::slice::from_ref(&application.context);
    let seconds = time_script(settings, r#"tar -C "$1" -c . | tar -x"#, context)?;
    report.add(Metric::for_system(FLOOR, UNCACHED_BUILD, "s", vec![seconds]));
    report.add(Metric::for_system(FLOOR, REBUILD, "s", vec![time_stat(settings)?]));
    Ok(())
}

/// Measures `docker run` of an image that only a registry has.
pub fn measure_pull(
    system: &mut dyn System,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    let archives = Application::prepare(settings)?.layer_archives()?;
    system.up(1)?;
    let nodes = system.nodes()?;
    let netns = nodes[0].netns();
    let _registries = start_registries(&nodes, settings)?;

    // Neither system builds this image, so that both pull the same blobs.
    let image = format!("{REGISTRY}/application");
    let paths: Vec<String> = archives.iter().map(|path| path.display().to_string()).collect();
    let mut push = netns.command("skopeo");
    push.args(["copy", "--quiet", "--dest-tls-verify=false"]);
    process::capture(
        push.arg(format!("tarball:{}", paths.join(":"))).arg(format!("docker://{image}")),
    )?;

    for label in [UNLIMITED_PULL, LIMITED_PULL] {
        if label == LIMITED_PULL {
            let limit = format!("rate {LIMITED_BITS_PER_SECOND}bit burst 256kb latency 50ms");
            netns.shell(&format!("tc qdisc add dev lo root tbf {limit}"))?;
        }

        let run = ["run", "--rm", &image, "/bin/busybox", "true"];
        let seconds = time_when_idle(&mut system.docker_command(&run)?)?;
        report.add(Metric::for_system(system.name(), label, "s", vec![seconds]));
        process::capture(&mut system.docker_command(&["rmi", &image])?)?;
    }
    Ok(())
}

/// Measures `tar -x` of all layers concurrently. The floor of the limited pull is the longer of
/// that and the time that the link needs for their bytes.
pub fn pull_floor(settings: &Settings, report: &mut Report) -> Result<()> {
    let archives = Application::prepare(settings)?.layer_archives()?;
    let script = r#"printf '%s\n' "$@" | xargs -P 0 -n 1 tar -xzf"#;
    let unpacking = time_script(settings, script, &archives)?;

    let mut bytes = 0;
    for archive in &archives {
        bytes += fs::metadata(archive)?.len();
    }
    let transfer = (8 * bytes) as f64 / LIMITED_BITS_PER_SECOND as f64;

    report.add(Metric::for_system(FLOOR, UNLIMITED_PULL, "s", vec![unpacking]));
    report.add(Metric::for_system(FLOOR, LIMITED_PULL, "s", vec![unpacking.max(transfer)]));
    Ok(())
}

/// Measures the build, the push and the rolling update after a change of the source file. All
/// nodes already run the previous version.
pub fn measure_deploy(
    system: &mut dyn System,
    settings: &Settings,
    report: &mut Report,
) -> Result<()> {
    let application = Application::prepare(settings)?;
    system.up(3)?;
    let nodes = system.nodes()?;
    let _registries = start_registries(&nodes, settings)?;

    // A port in host mode shows which version each node runs.
    let publish = format!("--publish=mode=host,published={PORT},target={PORT}");
    let create = ["service", "create", "--detach", "--name=web", "--mode=global", &publish];
    let update = ["service", "update", "--detach", "web", "--image"];
    let deployment = Deployment { system, settings, application: &application, nodes: &nodes };
    deployment.run("first", &create)?;

    let mut samples: [Vec<f64>; 4] = Default::default();
    for change in 0..settings.size(1, CHANGES) {
        wait_for_idle_cpu();
        let [build, push, rollout] = deployment.run(&format!("change-{change}"), &update)?;
        for (values, seconds) in
            samples.iter_mut().zip([build + push + rollout, build, push, rollout])
        {
            values.push(seconds);
        }
    }

    for (part, values) in ["", ": build", ": push", ": update"].into_iter().zip(samples) {
        let label = format!("{DEPLOYMENT}{part}");
        report.add(Metric::for_system(deployment.system.name(), &label, "s", values));
    }
    Ok(())
}

/// Measures a `stat` of each file of the build context, without which no change can be found.
pub fn deploy_floor(settings: &Settings, report: &mut Report) -> Result<()> {
    report.add(Metric::for_system(FLOOR, DEPLOYMENT, "s", vec![time_stat(settings)?]));
    Ok(())
}

struct Deployment<'a> {
    system: &'a dyn System,
    settings: &'a Settings,
    application: &'a Application,
    nodes: &'a [Node],
}

impl Deployment<'_> {
    /// Deploys `version` with the command `apply`, which receives the image as its last argument.
    /// Returns the seconds of the build, of the push, and from then until all nodes serve it.
    fn run(&self, version: &str, apply: &[&str]) -> Result<[f64; 3]> {
        let image = format!("{REGISTRY}/application:{version}");
        let mut build = build_command(self.system, self.settings, self.application, &image)?;
        let mut push = self.system.docker_command(&["push", &image])?;
        let mut apply = self.system.docker_command(apply)?;
        self.application.set_version(version)?;

        let start = Instant::now();
        process::capture(&mut build)?;
        let built = Instant::now();
        process::capture(&mut push)?;
        let pushed = Instant::now();

        process::capture(apply.arg(&image))?;
        for node in self.nodes {
            retry(|| {
                let served = node.netns().http_get(&format!("http://{}:{PORT}/", node.address))?;
                ensure!(served == version, "{} serves {served:?}, not {version:?}", node.address);
                Ok(())
            })?;
        }
        Ok([built - start, pushed - built, pushed.elapsed()].map(|time| time.as_secs_f64()))
    }
}

fn build_command(
    system: &dyn System,
    settings: &Settings,
    application: &Application,
    tag: &str,
) -> Result<Command> {
    let mut command = system.docker_command(&["build", "--quiet", "--tag", tag])?;
    command.arg(&application.context);
    command.env("DOCKER_CONFIG", docker_config(settings)?).env("DOCKER_BUILDKIT", "1");
    Ok(command)
}

/// Returns a configuration directory for the Docker CLI, in which it finds Buildx and keeps its state.
pub fn docker_config(settings: &Settings) -> Result<PathBuf> {
    let dir = settings.work_dir.join("docker");
    let config = serde_json::json!({"cliPluginsExtraDirs": [tools::path("cli-plugins")]});
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("config.json"), config.to_string())?;
    Ok(dir)
}

/// Starts a registry on the loopback interface of each node. All serve the same empty storage.
fn start_registries(nodes: &[Node], settings: &Settings) -> Result<Vec<Server>> {
    let data = settings.work_dir.join("registry");
    workspace::create_empty_dir(&data)?;
    let storage = format!("storage: {{filesystem: {{rootdirectory: {}}}}}", data.display());
    let config = settings.work_dir.join("registry.yml");
    fs::write(&config, format!("version: 0.1\n{storage}\nhttp: {{addr: '{REGISTRY}'}}\n"))?;

    let mut registries = Vec::new();
    for netns in nodes.iter().map(Node::netns) {
        registries.push(Server::spawn(netns.command("docker-registry").arg("serve").arg(&config))?);
        retry(|| netns.http_get(&format!("http://{REGISTRY}/v2/")))?;
    }
    Ok(registries)
}

fn time_stat(settings: &Settings) -> Result<f64> {
    let context = Application::prepare(settings)?.context;
    time_script(settings, r#"find "$1" -printf '%s %T@\n' > files"#, &[context])
}

/// Returns the seconds that a shell script takes in an empty directory.
fn time_script(settings: &Settings, script: &str, args: &[PathBuf]) -> Result<f64> {
    let dir = settings.work_dir.join("floor");
    workspace::create_empty_dir(&dir)?;

    let mut command = Command::new("sh");
    let seconds = time_when_idle(command.args(["-c", script, "sh"]).args(args).current_dir(&dir))?;
    fs::remove_dir_all(dir)?;
    Ok(seconds)
}
