//! Protects the host's own services from the confined tasks of other nodes between its boot and the
//! start of its daemon.
//!
//! The rules depend on no stored state, so a missing disk or an invalid configuration cannot leave
//! the host open. They have their own table, which the daemon deletes once its rules are in force.
//! All functions block, and act on the network namespace of the calling thread.

use std::collections::BTreeSet;

use crate::error::{Context, Result};
use crate::netfilter::batch::Batch;
use crate::netfilter::nftables::table_exists;
use crate::netfilter::{BOOT_TABLE, TABLE};
use crate::policy::PolicyRules;
use crate::policy::host::HostInputs;
use crate::policy::table::NodeServices;

/// Adds the rules of a node without public ports, unless they or the rules of a daemon exist.
pub fn add_rules() -> Result<()> {
    // Next to a daemon's table, these rules would close the ports of its HTTP proxy.
    if table_exists(TABLE)? || table_exists(BOOT_TABLE)? {
        return Ok(());
    }

    let nodes = NodeServices::default();
    let inputs = HostInputs {
        ports: &[],
        nodes: Some(&nodes),
        proxy_ports: &BTreeSet::new(),
        has_confined_sandbox: false,
        has_ipv6_egress: false,
    };

    let mut batch = Batch::for_boot_table();
    batch.new_table();
    batch.with_ipv6_table(Batch::new_table);
    inputs.compile().add_diff(&PolicyRules::default(), &mut batch);
    batch.commit_in_current_ns().context(|| "add the boot rules".to_owned())
}

/// Deletes the rules of [`add_rules`]. Commits no transaction if they do not exist.
pub fn remove_rules() -> Result<()> {
    if !table_exists(BOOT_TABLE)? {
        return Ok(());
    }

    let mut batch = Batch::for_boot_table();
    batch.delete_table();
    batch.with_ipv6_table(Batch::delete_table);
    batch.commit_in_current_ns().context(|| "delete the boot rules".to_owned())
}
