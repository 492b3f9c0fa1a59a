//! `cargo xtask quickstart`: deploys an example stack to a local three-node cluster, starting from
//! a clean clone. Idempotent: existing resources are reused.

mod http;
mod machine;
mod preflight;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, bail};

use crate::lab::{Host, Lab};
use crate::process;
use crate::{setup, workspace};

const MANAGER_COUNT: &str = "3";
const STACK: &str = "demo";
const COMPOSE_FILE: &str = "deploy/demo/compose.yaml";
/// Host of the demo's route.
const ROUTE_HOST: &str = "demo.test";
const IMAGES: [&str; 3] = ["nginx", "redis", "web"];
/// Default lab name of `swarmctl`.
const DEFAULT_LAB: &str = "lab";

/// Runs all steps and prints each command.
pub fn run() -> Result<()> {
    let target = workspace::metadata()?.target_dir;
    prepare_machine(&target)?;
    let image_dir = target.join("demo");
    let bin_dir = build(&image_dir)?;

    let name = std::env::var("SWARM_LAB").unwrap_or_else(|_| DEFAULT_LAB.into());
    let lab = Lab::new(&bin_dir, &name);
    process::run(&mut lab.command(&["up", "--managers", MANAGER_COUNT]))?;
    load_images(&lab, &image_dir)?;
    process::run(&mut lab.node_command("m1", &["stack", "deploy", "-c", COMPOSE_FILE, STACK])?)?;

    let (host, page) = fetch_demo_page(&lab)?;
    println!();
    process::run(
        &mut lab.node_command("m1", &["stack", "ps", "--filter", RUNNING_FILTER, STACK])?,
    )?;
    println!();
    process::run(&mut lab.node_command("m1", &["route", "ls"])?)?;

    println!("\nResponse from {ROUTE_HOST} on {}:\n", host.name);
    for line in page.lines() {
        println!("    {line}");
    }
    print_next_steps(&bin_dir, &name, &host.address);
    Ok(())
}

const RUNNING_FILTER: &str = "desired-state=running";

/// Checks this machine and installs the missing packages. Fails with a list of all problems.
fn prepare_machine(target: &Path) -> Result<()> {
    let mut facts = machine::inspect(target);
    if preflight::check(&facts).errors.is_empty() {
        setup::run(setup::Purpose::Lab)?;
        // Some kernel features can only be tried with the programs that were just installed.
        facts = machine::inspect(target);
    }

    let report = preflight::check(&facts);
    for warning in &report.warnings {
        eprintln!("warning: {warning}");
    }
    if !report.errors.is_empty() {
        bail!("this machine cannot run the quickstart:\n  - {}", report.errors.join("\n  - "));
    }

    if !facts.is_built {
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let [shortest, longest] = preflight::build_minutes(cpus);
        println!("With {cpus} CPUs, the first build takes {shortest} to {longest} minutes.");
    }
    Ok(())
}

/// Builds the binaries and the demo images, and returns the directory of the binaries.
fn build(image_dir: &Path) -> Result<PathBuf> {
    let bin_dir = if setup::apt::is_available() {
        thread::scope(|scope| {
            // This mostly waits for downloads. If it fails, the call below tries again.
            scope.spawn(|| process::run(&mut image_script(image_dir)));
            workspace::build_debug()
        })?
    } else {
        // The images are made from this machine's programs, which may turn out to be unsuitable.
        process::run(&mut image_script(image_dir))?;
        workspace::build_debug()?
    };

    process::run(image_script(image_dir).arg(bin_dir.join("demo-web")))?;

    // The example stack has no backups.
    if let Err(error) = setup::restic::install(&bin_dir) {
        eprintln!(
            "warning: backups will fail until 'cargo xtask setup restic' succeeds: {error:#}"
        );
    }
    Ok(bin_dir)
}

/// Returns a command that builds the images. The web image requires its binary as an argument.
fn image_script(image_dir: &Path) -> Command {
    let mut script = Command::new("deploy/demo/images.sh");
    script.current_dir(workspace::root()).arg(image_dir);
    script
}

/// Loads the images on the first node. The other nodes fetch them from that node.
fn load_images(lab: &Lab, dir: &Path) -> Result<()> {
    for image in IMAGES {
        let archive = dir.join(format!("{image}.tar"));
        let archive = archive.to_str().context("target directory path is not valid UTF-8")?;
        process::run(&mut lab.node_command("m1", &["image", "load", "-i", archive])?)?;
    }
    Ok(())
}

/// Fetches the demo page through the route on one of the nodes.
fn fetch_demo_page(lab: &Lab) -> Result<(Host, String)> {
    let host = lab.hosts()?.into_iter().next().context("the lab has no nodes")?;
    let page = http::fetch(&host.address, ROUTE_HOST)
        .with_context(|| format!("failed to fetch {ROUTE_HOST} from {}", host.address))?;
    Ok((host, page))
}

fn print_next_steps(bin_dir: &Path, lab: &str, address: &str) {
    let export =
        if lab == DEFAULT_LAB { String::new() } else { format!("\n  export SWARM_LAB={lab}") };
    println!(
        "
Next steps:
  export PATH=\"{}:$PATH\"{export}
  eval \"$(swarmctl lab env m1)\"         # connect swarmctl and docker to m1
  curl -k --resolve {ROUTE_HOST}:443:{address} https://{ROUTE_HOST}/
  curl http://{address}:8080/       # the same page through nginx and a published port
  swarmctl service scale demo_web=5
  swarmctl service logs demo_web
  swarmctl lab kill m3                  # containers keep running; restart: lab start m3

Remove the cluster and all of its data:
  swarmctl lab down

These binaries are debug builds for evaluation.
To build release packages: cargo xtask package",
        bin_dir.display()
    );
}
