//! Times the everyday operations through each interface, at a usual size and at ten times that.
//!
//! [`scenarios`] lists the operations, [`web_ui`] opens the pages, and [`ranking`] sorts the results
//! by the worst ratio.

mod ranking;
mod scenarios;
mod web_ui;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

pub use self::ranking::table as ranking;
use self::scenarios::{Action, SCENARIOS, Scenario, Step};
use self::web_ui::WebUi;
use super::case::Settings;
use super::images::docker_config;
use super::metric::SUBJECT;
use super::report::{Metric, Report};
use super::service::wait_for_idle_cpu;
use super::system::{IMAGE, System};
use crate::{process, setup, workspace};

/// The large size of a scenario, as a multiple of the usual one.
const GROWTH: usize = 10;
/// Number of times that an operation without an effect is timed, unless that takes longer than
/// [`SAMPLING_TIME`].
const SAMPLES: usize = 5;
const SAMPLING_TIME: Duration = Duration::from_secs(1);
/// Time in seconds after which a script is stopped.
const SCRIPT_TIMEOUT: &str = "600";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Interface {
    Swarmctl,
    DockerCli,
    WebUi,
}

impl Interface {
    const ALL: [Self; 3] = [Self::Swarmctl, Self::DockerCli, Self::WebUi];

    fn name(self) -> &'static str {
        match self {
            Self::Swarmctl => "swarmctl",
            Self::DockerCli => "Docker API",
            Self::WebUi => "web UI",
        }
    }
}

fn label(scenario: &Scenario, step: &Step, interface: Interface, size: usize) -> String {
    format!("{}, {}, {size} {}", step.name, interface.name(), scenario.unit)
}

/// Runs each scenario at both sizes, with each client that the system has.
pub fn measure(system: &mut dyn System, settings: &Settings, report: &mut Report) -> Result<()> {
    setup::tools::install(&["curl"])?;
    system.up(2)?;

    let is_subject = system.name() == SUBJECT;
    let web_ui = is_subject.then(|| WebUi::start(system, settings)).transpose()?;
    let clients = [Interface::Swarmctl, Interface::DockerCli].into_iter();
    let clients = clients.filter(|client| is_subject || *client == Interface::DockerCli);

    for client in clients {
        for scenario in SCENARIOS.iter().filter(|scenario| scenario.is_run_by(client)) {
            for &size in &scenario.sizes()[..settings.size(1, 2)] {
                let shell = Shell::new(system, settings, client, size)?;
                let run = Run { system: system.name(), scenario, size, client, shell };
                run.all_steps(web_ui.as_ref(), report)?;
            }
        }
    }
    Ok(())
}

/// One scenario at one size, with one client.
struct Run<'a> {
    system: &'a str,
    scenario: &'a Scenario,
    size: usize,
    client: Interface,
    shell: Shell,
}

impl Run<'_> {
    fn all_steps(&self, web_ui: Option<&WebUi>, report: &mut Report) -> Result<()> {
        for step in self.scenario.steps.iter().filter(|step| step.is_run_by(self.client)) {
            let mut command = match (step.action, web_ui) {
                (Action::Page, Some(web_ui)) => web_ui.request(step.script),
                _ => self.shell.command(step.script),
            };
            let samples = time(step.action, &mut command);
            let samples =
                samples.with_context(|| format!("{} at size {}", step.name, self.size))?;

            for interface in self.interfaces(step) {
                let label = label(self.scenario, step, interface, self.size);
                report.add(Metric::for_system(self.system, &label, "ms", samples.clone()));
            }
        }
        Ok(())
    }

    /// Returns the interfaces under which a step is reported. Docker's CLI is the peer of both clients.
    fn interfaces(&self, step: &Step) -> Vec<Interface> {
        match step.action {
            Action::Prepare => Vec::new(),
            Action::Page => vec![Interface::WebUi],
            _ if self.system == SUBJECT => vec![self.client],
            _ => vec![Interface::Swarmctl, Interface::DockerCli],
        }
    }
}

/// Returns the milliseconds of each execution.
fn time(action: Action, command: &mut Command) -> Result<Vec<f64>> {
    let count = if matches!(action, Action::Read | Action::Page) { SAMPLES } else { 1 };
    let deadline = Instant::now() + SAMPLING_TIME;
    let mut samples = Vec::new();
    while samples.len() < count && Instant::now() < deadline {
        let start = Instant::now();
        process::capture(command)?;
        samples.push(start.elapsed().as_secs_f64() * 1000.0);
    }

    if matches!(action, Action::Prepare | Action::Change) {
        wait_for_idle_cpu();
    }
    Ok(samples)
}

/// Runs scripts in an empty directory, with the variables that [`scenarios`] describes.
struct Shell {
    dir: PathBuf,
    variables: Vec<(OsString, OsString)>,
}

impl Shell {
    fn new(
        system: &dyn System,
        settings: &Settings,
        client: Interface,
        size: usize,
    ) -> Result<Self> {
        let dir = settings.work_dir.join("sweep");
        workspace::create_empty_dir(&dir)?;

        let cli = match client {
            Interface::Swarmctl => system.cli_command(&[])?,
            _ => system.docker_command(&[])?,
        };
        let inherited =
            cli.get_envs().filter_map(|(name, value)| Some((name.into(), value?.into())));
        let mut variables: Vec<(OsString, OsString)> = inherited.collect();

        let nodes = system.nodes()?;
        let own: [(&str, OsString); 7] = [
            ("CLI", cli.get_program().into()),
            ("DOCKER_CONFIG", docker_config(settings)?.into()),
            ("CREATE_FLAGS", system.create_flags().join(" ").into()),
            ("IMAGE", IMAGE.into()),
            ("N", size.to_string().into()),
            ("NODE", nodes[0].id()?.into()),
            ("OTHER_NODE", nodes[1].id()?.into()),
        ];
        variables.extend(own.map(|(name, value)| (name.into(), value)));
        Ok(Self { dir, variables })
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("timeout");
        command.args([SCRIPT_TIMEOUT, "sh", "-ec", script]);
        command.current_dir(&self.dir).envs(self.variables.iter().cloned());
        command
    }
}
