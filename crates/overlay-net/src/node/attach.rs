//! Connects running containers to networks and disconnects them. Their remaining links keep their
//! names and connections.

use super::{NodeNet, SandboxState, State};
use crate::error::{NetError, Result};
use crate::naming;
use crate::netlink::link::Links;
use crate::table::{Attachment, require_ipv4};

impl NodeNet {
    /// Returns the attachments of all sandboxes, each paired with its sandbox ID.
    pub async fn attachments(&self) -> Vec<(String, Attachment)> {
        let state = self.inner.state.lock().await;
        let mut attachments = Vec::new();
        for (id, sandbox) in &state.sandboxes {
            for attachment in sandbox.record.attachments() {
                attachments.push((id.clone(), attachment.clone()));
            }
        }
        attachments
    }

    /// Returns the attachments of a sandbox to LAN networks.
    pub async fn lan_attachments(&self, id: &str) -> Vec<Attachment> {
        let state = self.inner.state.lock().await;
        let Some(sandbox) = state.sandboxes.get(id) else { return Vec::new() };
        sandbox
            .record
            .attachments()
            .filter(|attachment| attachment.lan.is_some())
            .cloned()
            .collect()
    }

    /// Detaches a sandbox from the networks that are not in `desired` and records the new
    /// attachments. The new links are created later, when the sandbox is built.
    pub(super) async fn update_attachments(
        &self,
        state: &mut State,
        id: &str,
        desired: Vec<Attachment>,
    ) -> Result<()> {
        let SandboxState { record, ready, .. } = state.sandbox_mut(id)?;
        let removed: Vec<Attachment> =
            record.attachments().filter(|current| !desired.contains(current)).cloned().collect();
        let mut added = desired;
        added.retain(|new| record.attachments().all(|current| current != new));

        // If a previous update failed partway, the sandbox is not ready and the record must be
        // saved again.
        if removed.is_empty() && added.is_empty() && *ready {
            return Ok(());
        }

        for port in &record.ports {
            if removed.iter().any(|attachment| attachment.network_id == port.network_id) {
                return Err(NetError::Invalid(format!(
                    "cannot disconnect sandbox {id}: host port {} is published through network {}",
                    port.port.published, port.network_id
                )));
            }
        }

        for attachment in &removed {
            self.detach(state, id, attachment).await?;
        }
        for attachment in added {
            state.attach_existing(id, attachment)?;
        }
        self.inner.records.save_sandbox(&state.sandbox_mut(id)?.record).await
    }

    /// Deletes an attachment's link and waits for the deletion (about 40 ms), so that the same link
    /// can be recreated immediately.
    async fn detach(&self, state: &mut State, id: &str, attachment: &Attachment) -> Result<()> {
        let address = require_ipv4("address", attachment.address)?;

        // If the network has been removed, its links no longer exist.
        if let Ok(network) = state.network_mut(&attachment.network_id) {
            network.record_detached(address);
            network.container_flows().delete(vec![address]).await?;
            network.links.delete(&naming::veth(&attachment.network_id, id)).await?;
        }
        if let Some(sandbox) = state.sandboxes.get(id) {
            let mut links = state.lan_links(&sandbox.record);
            links.retain(|link| link.attachment == attachment);
            Self::delete_lan_links(&links, sandbox.ns.as_ref()).await?;
        }

        let sandbox = state.sandbox_mut(id)?;
        sandbox.ready = false;
        sandbox.record.detach(attachment);
        sandbox.routed_subnets.remove(&attachment.network_id);

        if let Err(error) = self.restore_default_route(state, id).await {
            // The next repair detects the missing route.
            tracing::warn!(sandbox = id, %error, "failed to restore container default route");
        }
        Ok(())
    }

    /// Reapplies the default route, which may have been deleted together with a link.
    async fn restore_default_route(&self, state: &State, id: &str) -> Result<()> {
        let Some(sandbox) = state.sandboxes.get(id) else { return Ok(()) };
        let veths = state.veths(id)?;
        let Some(ns) = &sandbox.ns else { return Ok(()) };

        let container = Links::open(ns).await?;
        for link in state.lan_links(&sandbox.record) {
            link.set_default_route(&container).await?;
        }
        match veths.iter().find(|veth| veth.has_default_route) {
            Some(veth) => veth.set_routes(&container).await,
            None => Ok(()),
        }
    }
}

impl State {
    /// Records a new attachment for an existing sandbox.
    fn attach_existing(&mut self, id: &str, attachment: Attachment) -> Result<()> {
        // Take the sandbox out of the map while it is modified, because `attach` borrows `self`.
        let Some(mut sandbox) = self.sandboxes.remove(id) else {
            return Err(NetError::UnknownSandbox(id.to_owned()));
        };

        let reserved_names = [];
        let result = self.attach(&mut sandbox, attachment, &reserved_names);
        if result.is_ok() {
            sandbox.ready = false;
        }
        self.sandboxes.insert(id.to_owned(), sandbox);
        result
    }
}
