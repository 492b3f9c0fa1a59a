//! Lookups of volumes, and of the services that use them, on the managers.

use std::time::Duration;

use anyhow::Result;
use swarm_api::object::Stored;
use swarm_api::{Filters, Service};
use swarm_client::CallError;
use swarm_client::engine::Engine;
use swarm_docker_types::volume::Volume;
use swarm_rpc::{InfoResponse, ListServicesRequest, ListVolumesRequest, LocalState, VolumeSummary};

use crate::client::{Client, call};
use crate::output;

/// Time to wait for a leader before a command continues with the current node only. Covers an
/// election.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Volumes that the managers know.
pub struct ClusterVolumes {
    /// The node that the client is connected to.
    pub current_node: InfoResponse,
    pub summaries: Vec<VolumeSummary>,
}

/// Behavior of [`ClusterVolumes::fetch`] on a node that is not a manager.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnWorker {
    Warn,
    Silent,
}

impl ClusterVolumes {
    /// Lists the volumes with this name, or all volumes if it is empty. Returns `None` outside a
    /// cluster and, with a warning, if the managers cannot be queried.
    pub async fn fetch(client: &Client, name: &str, on_worker: OnWorker) -> Result<Option<Self>> {
        let current_node = client.info().await?;
        if current_node.state() == LocalState::Inactive {
            return Ok(None);
        }

        let daemon = swarm_client::Client::clone(client).with_retry_timeout(LEADER_TIMEOUT);
        match call!(
            daemon,
            list_volumes,
            ListVolumesRequest { name: name.to_owned(), cursor: None }
        ) {
            Ok(response) => return Ok(Some(Self { current_node, summaries: response.volumes })),
            Err(CallError::NotManager(_)) if on_worker == OnWorker::Silent => {}
            Err(error) => output::diagnostic(format_args!(
                "warning: only the volumes of this node are available: {:#}",
                client.convert_error(error)
            )),
        }
        Ok(None)
    }

    /// Returns the summary of the managed volume, if there is one.
    pub fn managed(&self) -> Option<&VolumeSummary> {
        self.summaries.iter().find(|summary| summary.volume.is_some())
    }

    /// Returns the engine of the node that has the volume.
    pub fn engine(&self, client: &Client, summary: &VolumeSummary) -> Engine {
        let is_remote = summary.node_id != self.current_node.node_id;
        Engine::new(client, is_remote.then_some(summary.node_id.as_str()))
    }
}

/// Returns the fields of Docker's volume document that the managers know.
pub fn to_docker_volume(summary: &VolumeSummary) -> Volume {
    Volume {
        name: summary.name.clone(),
        driver: summary.driver.clone(),
        labels: summary.volume.as_ref().and_then(Stored::labels).cloned(),
        scope: "local".to_owned(),
        ..Volume::default()
    }
}

/// Returns the summary of the managed volume with this name, if there is one.
pub async fn find_managed(client: &Client, name: &str) -> Result<Option<VolumeSummary>> {
    let response =
        call!(client, list_volumes, ListVolumesRequest { name: name.to_owned(), cursor: None })?;
    Ok(response.volumes.into_iter().find(|summary| summary.volume.is_some()))
}

/// Returns the services with these names.
pub async fn find_services(client: &Client, names: Vec<String>) -> Result<Vec<Service>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let filters = Some(Filters { names, ..Filters::default() });
    let request = ListServicesRequest { filters, omit_history: true, ..Default::default() };
    Ok(call!(client, list_services, request)?.services)
}
