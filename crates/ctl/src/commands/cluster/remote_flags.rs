//! The remote access options of `swarmctl init` and `swarmctl cluster update`.

use std::num::NonZeroU16;

use anyhow::{Result, anyhow};
use clap::Args;
use swarm_api::ClusterSpec;
use swarm_client::endpoint::DEFAULT_PORT;

/// Port of the web UI, unless an admin selects another.
pub const DEFAULT_UI_PORT: u16 = 8443;

// The ports on which all managers serve remote clients.
#[derive(Args, Debug, Default, PartialEq)]
pub struct RemoteAccessFlags {
    /// Serve swarmctl and Docker clients from 'client create' on all managers ("on" for port 2376)
    /// (default: off)
    #[arg(long, value_name = "on|off|PORT", value_parser = parse_api_port)]
    remote_api: Option<u16>,
    /// Serve the web UI on all managers ("on" for port 8443)
    /// (default: off)
    #[arg(long, value_name = "on|off|PORT", value_parser = parse_ui_port)]
    remote_ui: Option<u16>,
    /// Hostname or address by which remote clients reach the managers, in addition to their own
    /// (repeatable; replaces the list; "" for none)
    #[arg(long, value_name = "NAME")]
    remote_name: Vec<String>,
}

impl RemoteAccessFlags {
    /// Returns whether any option is set.
    pub fn has_changes(&self) -> bool {
        *self != Self::default()
    }

    /// Replaces the settings that the options specify.
    pub fn apply(&self, spec: &mut ClusterSpec) {
        if !self.has_changes() {
            return;
        }

        let settings = spec.remote_access.get_or_insert_default();
        settings.api_port = self.remote_api.map_or(settings.api_port, u32::from);
        settings.ui_port = self.remote_ui.map_or(settings.ui_port, u32::from);
        if !self.remote_name.is_empty() {
            settings.names.clone_from(&self.remote_name);
            settings.names.retain(|name| !name.is_empty());
        }
    }
}

fn parse_api_port(text: &str) -> Result<u16> {
    parse_port(text, DEFAULT_PORT)
}

fn parse_ui_port(text: &str) -> Result<u16> {
    parse_port(text, DEFAULT_UI_PORT)
}

/// Returns 0 for `off`.
fn parse_port(text: &str, default: u16) -> Result<u16> {
    match text {
        "on" => Ok(default),
        "off" => Ok(0),
        _ => match text.parse::<NonZeroU16>() {
            Ok(port) => Ok(port.get()),
            Err(_) => Err(anyhow!("expected on, off or a port from 1 to 65535")),
        },
    }
}
