//! `swarmctl node update`.

use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::service::constraint::LABEL_PREFIXES;
use swarm_api::{NodeAvailability, NodeRole, NodeSpec};

use super::{drain, update_spec};
use crate::client::Client;
use crate::commands::cluster::{Availability, Role};
use crate::input::accept::AcceptFlag;
use crate::input::labels;
use crate::output;

#[derive(Args, Debug, Default)]
pub struct UpdateFlags {
    /// Role of the node
    #[arg(long, value_enum)]
    role: Option<Role>,
    /// Availability of the node
    #[arg(long, value_enum)]
    availability: Option<Availability>,
    /// Stop the tasks with managed volumes instead of moving their data, for example for a reboot
    /// (requires --availability drain)
    #[arg(long)]
    maintenance: bool,
    /// Set a node label
    #[arg(long, value_name = "KEY[=VALUE]")]
    label_add: Vec<String>,
    /// Remove a node label
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Wait for the node to finish draining, and fail if a task cannot be rescheduled or its volume
    /// cannot be moved
    #[arg(long)]
    wait: bool,
    /// Maximum time to wait (0s to wait indefinitely)
    #[arg(long, value_name = "DURATION", default_value = "0s", requires = "wait",
          value_parser = swarm_api::text::duration::parse)]
    timeout: Duration,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Node name or ID
    #[arg(value_name = "NODE")]
    node: String,
}

impl UpdateFlags {
    /// Updates the node and, with `--wait`, waits for it to drain.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        let no_changes = self.role.is_none()
            && self.availability.is_none()
            && self.label_add.is_empty()
            && self.label_rm.is_empty();
        if self.maintenance && self.availability != Some(Availability::Drain) {
            bail!("--maintenance requires --availability drain");
        }
        if no_changes {
            bail!(
                "no changes specified: at least one option is required (see 'swarmctl node \
                 update --help')"
            );
        }
        if self.wait && self.availability != Some(Availability::Drain) {
            bail!("--wait requires --availability drain");
        }

        update_spec(client, &self.node, |spec| self.apply_to(spec)).await?;
        output::line(&self.node)?;
        if self.wait { drain::wait(client, &self.node, self.timeout).await } else { Ok(()) }
    }

    fn apply_to(&self, spec: &mut NodeSpec) -> Result<()> {
        if let Some(role) = self.role {
            spec.desired_role = NodeRole::from(role).into();
        }
        if let Some(availability) = self.availability {
            spec.availability = NodeAvailability::from(availability).into();
            spec.set_maintenance(self.maintenance);
        }

        let node_labels = &mut spec.annotations.get_or_insert_default().labels;
        for key in &self.label_rm {
            if node_labels.remove(key).is_none() {
                bail!("key {key} doesn't exist in node's labels");
            }
        }

        let added = labels::parse(&self.label_add)?;
        for key in added.keys().filter(|key| !node_labels.contains_key(*key)) {
            check_label_prefix(key)?;
        }
        node_labels.extend(added);
        Ok(())
    }
}

/// Rejects a key with a prefix such as `node.labels.`, because constraints strip that prefix before
/// matching.
fn check_label_prefix(key: &str) -> Result<()> {
    if let Some(bare) = LABEL_PREFIXES.iter().find_map(|prefix| key.strip_prefix(prefix)) {
        bail!("invalid label {key}: use {bare}, which constraints reference as node.labels.{bare}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adds_and_removes_labels() {
        let mut spec = NodeSpec::default();
        let add = UpdateFlags { label_add: vec!["disk=ssd".into()], ..UpdateFlags::default() };
        add.apply_to(&mut spec).unwrap();
        assert_eq!(spec.annotations.as_ref().unwrap().labels["disk"], "ssd");
        let prefixed =
            UpdateFlags { label_add: vec!["node.labels.a".into()], ..Default::default() };
        assert!(prefixed.apply_to(&mut spec).unwrap_err().to_string().contains("use a, which"));
        let remove = UpdateFlags { label_rm: vec!["disk".into()], ..UpdateFlags::default() };
        remove.apply_to(&mut spec).unwrap();
        let error = remove.apply_to(&mut spec).unwrap_err().to_string();
        assert_eq!(error, "key disk doesn't exist in node's labels");
    }
}
