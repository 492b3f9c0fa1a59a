//! `swarmctl lab up`.

use anyhow::{Result, ensure};
use clap::Args;
use swarm_lab::{DockerOptions, PublishedPort};

use super::driver::Driver;
use super::env::Shell;
use super::namespace::{self, NamespaceFlags};
use super::{NameFlag, cluster, docker};
use crate::output;

#[derive(Args, Debug)]
pub struct UpFlags {
    /// Number of managers (named m1, m2, ...)
    #[arg(long, value_name = "N", default_value_t = 1)]
    managers: u8,
    /// Number of workers (named w1, w2, ...)
    #[arg(long, value_name = "N", default_value_t = 0)]
    workers: u8,
    #[command(flatten)]
    lab: NameFlag,
    /// Run the hosts in namespaces, which requires root, or in Docker containers (default: the
    /// driver of an existing lab, or namespace)
    #[arg(long, value_enum)]
    driver: Option<Driver>,
    /// Image of the hosts, for the docker driver (default: swarmd:VERSION)
    #[arg(long)]
    image: Option<String>,
    /// Publish a port of m1 on 127.0.0.1, for the docker driver (repeatable)
    #[arg(short, long, value_name = "[LOCAL_PORT:]PORT[/udp]")]
    publish: Vec<PublishedPort>,
    #[command(flatten)]
    namespace: NamespaceFlags,
}

impl UpFlags {
    /// Starts the hosts and forms a cluster, skipping steps that are already complete.
    pub async fn run(self) -> Result<()> {
        let name = &self.lab.name;
        match self.driver.unwrap_or_else(|| Driver::of(name)) {
            Driver::Namespace => self.start_in_namespaces().await?,
            Driver::Docker => docker::up(self.docker_options()?).await?,
        }
        self.print_next_steps(name)
    }

    fn docker_options(&self) -> Result<DockerOptions> {
        self.namespace.check_unset(self.managers, self.workers)?;
        cluster::check_managers(self.managers)?;

        let name = self.lab.name.clone();
        ensure!(
            namespace::open(&name).is_err(),
            "lab {name:?} already exists with the namespace driver: select another --name"
        );

        let default_image = DockerOptions::default_image(swarm_api::cluster::version::binary());
        Ok(DockerOptions {
            name,
            managers: self.managers,
            workers: self.workers,
            image: self.image.clone().unwrap_or(default_image),
            ports: self.publish.clone(),
        })
    }

    async fn start_in_namespaces(&self) -> Result<()> {
        ensure!(self.image.is_none(), "--image requires --driver docker");
        ensure!(self.publish.is_empty(), "--publish requires --driver docker");
        ensure!(
            Driver::of(&self.lab.name) == Driver::Namespace,
            "lab {:?} already exists with the docker driver: select another --name",
            self.lab.name
        );

        self.namespace.up(&self.lab.name, self.managers, self.workers).await
    }

    fn print_next_steps(&self, lab: &str) -> Result<()> {
        let name_flag = if lab == "lab" { String::new() } else { format!(" --name {lab}") };
        let first_host = if self.managers > 0 { "m1" } else { "w1" };
        let count = |number, noun| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
        let managers = count(self.managers, "manager");
        let workers = count(self.workers, "worker");

        output::line(format_args!("lab {lab} is up: {managers}, {workers}"))?;
        let connect =
            Shell::native().evaluate(&format!("swarmctl lab env{name_flag} {first_host}"));
        output::line(format_args!("  connect:    {connect}"))?;
        output::line("  list nodes: swarmctl node ls")?;
        Ok(output::line(format_args!("  remove:     swarmctl lab down{name_flag}"))?)
    }
}
