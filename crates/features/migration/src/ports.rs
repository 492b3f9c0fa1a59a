//! Switches the published ports of a stack between the clusters.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use swarm_access::error::call_peer;
use swarm_api::{PortHandover, Service, StackMigration};
use swarm_control::ControlContext;
use swarm_control::context::stored_cluster;
use swarm_rpc::GetPortHandoversRequest;

use crate::cluster;
use crate::error::{Incomplete, StepResult};
use crate::hosts::{CALL_TIMEOUT, Host, Source};

/// Sets the handover of the stack's services that publish ports here, and waits for the nodes.
pub(crate) async fn switch(
    context: &ControlContext,
    source: &Source,
    migration: &StackMigration,
    handover: PortHandover,
) -> StepResult {
    let names = publishers(context, migration);
    set(context, &names, Some(handover)).await?;
    wait_for_nodes(context, source, &names).await
}

/// Keeps the traffic of the ports where it is, but makes the nodes close their sockets, which Docker
/// must be able to bind.
pub(crate) async fn release_sockets(
    context: &ControlContext,
    source: &Source,
    migration: &StackMigration,
) -> StepResult {
    let view = context.store.view();
    let handovers = &stored_cluster(&view)?.port_handovers;

    // A withheld port has no socket.
    let mut names = publishers(context, migration);
    names.retain(|name| handovers.get(*name) != Some(&PortHandover::Withheld.into()));

    set(context, &names, Some(PortHandover::Overriding)).await?;
    wait_for_nodes(context, source, &names).await
}

/// Ends the handovers, once only one side publishes the ports.
pub(crate) async fn end(context: &ControlContext, migration: &StackMigration) -> StepResult {
    let names: Vec<&str> = migration.services.iter().map(|service| service.name.as_str()).collect();
    set(context, &names, None).await
}

fn publishers<'m>(context: &ControlContext, migration: &'m StackMigration) -> Vec<&'m str> {
    let view = context.store.view();
    let names = migration.services.iter().map(|service| service.name.as_str());
    names
        .filter(|name| view.by_name::<Service>(name).is_some_and(|s| !s.ports().is_empty()))
        .collect()
}

async fn set(
    context: &ControlContext,
    names: &[&str],
    handover: Option<PortHandover>,
) -> StepResult {
    let write = context
        .write(|tx| names.iter().try_for_each(|name| cluster::set_handover(tx, name, handover)));
    Ok(write.await?)
}

/// Waits until the stored handovers of these services are in force on the hosts that Docker uses too.
/// A node that is down gets them before it publishes a port again.
async fn wait_for_nodes(context: &ControlContext, source: &Source, names: &[&str]) -> StepResult {
    if names.is_empty() {
        return Ok(());
    }

    let view = context.store.view();
    let stored = &stored_cluster(&view)?.port_handovers;
    try_join_all(source.hosts.values().map(|host| check_host(host, names, stored))).await.map(drop)
}

async fn check_host(host: &Host, names: &[&str], stored: &BTreeMap<String, i32>) -> StepResult {
    let mut client = host.client();
    let call = client.get_port_handovers(GetPortHandoversRequest {});
    let applied = match call_peer(CALL_TIMEOUT, call).await {
        Ok(response) => response.handovers,
        Err(error) => return Err(Incomplete::from_node(host.name(), &error)),
    };

    if names.iter().all(|name| applied.get(*name) == stored.get(*name)) {
        return Ok(());
    }
    Err(Incomplete::Waiting(format!("switching the ports of node {}", host.name())))
}
