//! `swarmctl lab up --driver namespace`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use swarm_lab::{LabOptions, Labs, Role, Site, Topology};
use tokio::task::spawn_blocking;

use crate::client::Client;
use crate::client::target::DaemonTarget;
use crate::commands::lab::cluster::{self, Member};
use crate::commands::lab::print_step;

/// Timeout for a daemon to open its socket, which can take seconds on a busy machine.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(20);

// The options of `lab up` that only this driver has.
#[derive(Args, Debug)]
pub struct NamespaceFlags {
    /// Path to the daemon binary (default: swarmd next to swarmctl)
    #[arg(long, value_name = "PATH")]
    swarmd: Option<PathBuf>,
    /// Install this release archive on each host separately, so that the lab can be upgraded
    #[arg(long, value_name = "ARCHIVE", conflicts_with = "swarmd")]
    install: Option<PathBuf>,
    /// Start the hosts without forming a cluster
    #[arg(long)]
    no_cluster: bool,
    /// Network topology (flat, cloud, nat, same-range, mixed, multihomed, ipv6, small-mtu)
    #[arg(long, value_name = "NAME", default_value = "flat")]
    topology: Topology,
    /// Put hosts in a site, with the options nat, masquerade, symmetric, subnet=CIDR, mtu=BYTES,
    /// ipv6, ipv6-only and extra-interface (repeatable)
    #[arg(long = "site", value_name = "NODE,NODE:OPTION,OPTION")]
    sites: Vec<Site>,
    /// Give each host a separate disk of this size, which the disk faults require
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(64..))]
    disk_size: Option<u32>,
}

impl NamespaceFlags {
    /// Fails if an option is set, for a lab of another driver.
    pub fn check_unset(&self, managers: u8, workers: u8) -> Result<()> {
        let has_topology = !self.topology.sites(managers, workers)?.is_empty();
        for (flag, is_set) in [
            ("--swarmd", self.swarmd.is_some()),
            ("--install", self.install.is_some()),
            ("--no-cluster", self.no_cluster),
            ("--topology", has_topology),
            ("--site", !self.sites.is_empty()),
            ("--disk-size", self.disk_size.is_some()),
        ] {
            ensure!(!is_set, "{flag} requires --driver namespace");
        }
        Ok(())
    }

    /// Starts the hosts and forms a cluster, skipping steps that are already complete.
    pub async fn up(&self, name: &str, managers: u8, workers: u8) -> Result<()> {
        if !self.no_cluster {
            cluster::check_managers(managers)?;
        }

        let mut sites = self.topology.sites(managers, workers)?;
        sites.extend_from_slice(&self.sites);

        let options = LabOptions {
            name: name.to_owned(),
            managers,
            workers,
            swarmd: daemon_path(self.swarmd.as_deref())?,
            archive: self.install.as_deref().map(archive_path).transpose()?,
            arguments: Vec::new(),
            swarmctl: std::env::current_exe()?,
            sites,
            disk_size_mib: self.disk_size,
        };
        let lab = spawn_blocking(move || Labs::default().create(&options, &print_step)).await??;

        // Hold the lock until the command returns, so that two commands cannot form the same
        // cluster concurrently.
        let lock_lab = lab.clone();
        let _lock = spawn_blocking(move || lock_lab.lock_cluster_setup(&print_step)).await??;

        let wait_lab = lab.clone();
        spawn_blocking(move || -> Result<_> {
            for host in wait_lab.hosts() {
                wait_lab.wait_ready(&host.name, DAEMON_TIMEOUT)?;
            }
            Ok(())
        })
        .await??;

        if !self.no_cluster {
            let mut members = Vec::new();
            for host in lab.hosts() {
                let is_manager = host.role == Role::Manager;
                let needs_address = is_manager && host.private_address.is_some();
                let public_address = lab.public_address(&host.name)?.to_string();
                let target = DaemonTarget::from_host(&lab.socket_url(&host.name)?);
                let client = Client::connect(&target).await?.with_leader_wait(None);

                members.push(Member {
                    name: host.name.clone(),
                    advertise_addr: if needs_address { public_address } else { String::new() },
                    is_manager,
                    client: swarm_client::Client::clone(&client),
                });
            }
            cluster::form_cluster(&members).await?;
        }
        Ok(())
    }
}

fn archive_path(path: &Path) -> Result<PathBuf> {
    path.canonicalize().with_context(|| format!("failed to read {}", path.display()))
}

/// Returns the absolute path of the daemon binary.
fn daemon_path(explicit: Option<&Path>) -> Result<PathBuf> {
    let path = match explicit {
        Some(path) => path.to_owned(),
        None => std::env::current_exe()?.with_file_name("swarmd"),
    };

    if !path.is_file() {
        bail!("swarmd not found at {}: build it or specify its path with --swarmd", path.display());
    }
    path.canonicalize().with_context(|| format!("failed to resolve {}", path.display()))
}
