//! `swarmctl lab ls`.

use anyhow::Result;
use clap::Args;
use swarm_lab::{HostState, HostStatus, Role};
use tokio::task::spawn_blocking;

use super::driver;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("LAB", "Lab"),
    ("NODE", "Node"),
    ("ROLE", "Role"),
    ("ADDRESS", "Address"),
    ("SWARMD", "State"),
    ("NETWORK", "Network"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    /// Only list the hosts of this lab
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the hosts of all labs or of the specified lab.
    pub async fn run(self) -> Result<()> {
        let selected = self.name;
        let rows = spawn_blocking(move || host_rows(selected)).await??;
        Listing { columns: COLUMNS, rows, quiet_field: "Node" }.print(&self.list)
    }
}

fn host_rows(selected_lab: Option<String>) -> Result<Vec<Record>> {
    let names = match selected_lab {
        Some(name) => vec![name],
        None => driver::list()?,
    };

    let mut rows = Vec::new();
    for name in &names {
        match driver::open(name).and_then(|lab| lab.status()) {
            Ok(hosts) => rows.extend(hosts.iter().map(|host| row(name, host))),
            // A broken lab must not prevent listing the remaining labs.
            Err(error) if names.len() > 1 => output::diagnostic(format_args!("{name}: {error}")),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(rows)
}

fn row(lab: &str, status: &HostStatus) -> Record {
    let state = match status.state {
        HostState::Running(pid) => format!("running (pid {pid})"),
        HostState::Stopped => "stopped".to_owned(),
        HostState::Down => "host is down".to_owned(),
    };
    let role = match status.host.role {
        Role::Manager => "manager",
        Role::Worker => "worker",
    };
    Record::new()
        .set("Lab", lab)
        .set("Node", &status.host.name)
        .set("Role", role)
        .set("Address", status.address.to_string())
        .set("State", state)
        .set("Network", if status.is_link_down { "cut" } else { "connected" })
}
