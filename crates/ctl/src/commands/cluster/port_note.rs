//! Tells the user that a new node does not use the default cluster port.

use std::net::SocketAddr;

use swarm_provision::MANAGEMENT_PORT;

use crate::client::Client;
use crate::output;

/// Prints a note about the daemon's port, unless it is the default or one of `flags` names it.
pub(super) async fn print(client: &Client, flags: [&str; 2]) {
    // The node has joined by now, so the command must not fail for the lack of a note.
    let Ok(info) = client.info().await else { return };
    let Ok(address) = info.addr.parse::<SocketAddr>() else { return };

    let suffix = format!(":{}", address.port());
    let is_requested = flags.iter().any(|flag| flag.ends_with(&suffix));
    if !is_requested && let Some(note) = port_note(address.port()) {
        output::diagnostic(format_args!("{note}"));
    }
}

/// Returns the note for a node with the cluster port `port`, unless that is the default.
pub fn port_note(port: u16) -> Option<String> {
    (port != MANAGEMENT_PORT).then(|| {
        format!(
            "note: this node uses TCP port {port} for cluster management instead of \
             {MANAGEMENT_PORT}: allow that port between the nodes"
        )
    })
}
