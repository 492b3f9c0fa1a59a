//! Receive packet and flow steering (RPS and RFS; see the Linux `networking/scaling` documentation)
//! for unencrypted networks. By default, the sending CPU processes a packet all the way to the
//! socket of a local container while other CPUs are idle. If the kernel does not support steering,
//! the defaults remain in effect.

use std::fs::{self, File};
use std::io::{self, Write};

use rustix::fs::{Mode, OFlags, openat};

use crate::error::Result;
use crate::kernel::mount;
use crate::kernel::netns::NetNs;

/// Default interrupt affinity mask: all CPUs, unless the host reserves some.
const DEFAULT_AFFINITY_PATH: &str = "/proc/irq/default_smp_affinity";
/// RPS CPU mask for new links (Linux 6.3 and later).
const DEFAULT_MASK_PATH: &str = "/proc/sys/net/core/rps_default_mask";
/// Size of the global table that maps flows to the CPU of the receiving process. Only available in
/// the initial network namespace.
const SOCK_FLOW_ENTRIES_PATH: &str = "/proc/sys/net/core/rps_sock_flow_entries";
/// Global table size recommended by the Linux documentation for a moderately loaded server. Each
/// entry uses 4 bytes.
const GLOBAL_FLOW_COUNT: &str = "32768";
/// Flow table size per link. Each entry uses 8 bytes, and a container has few active flows at a
/// time.
const LINK_FLOW_COUNT: &str = "1024";

/// Enables RPS for links subsequently created in `ns`.
pub(crate) async fn enable_rps(ns: &NetNs) -> Result<()> {
    let result = ns.run(|| fs::write(DEFAULT_MASK_PATH, fs::read(DEFAULT_AFFINITY_PATH)?)).await?;
    if let Err(error) = result {
        tracing::debug!(%error, "failed to enable receive packet steering");
    }
    Ok(())
}

/// Allocates the global RFS flow table unless it is already configured. Only affects links
/// configured with [`enable_link_rfs`].
pub(crate) async fn enable_global_rfs(host: &NetNs) -> Result<()> {
    let result = host.run(|| match fs::read_to_string(SOCK_FLOW_ENTRIES_PATH)?.trim() {
        "0" => fs::write(SOCK_FLOW_ENTRIES_PATH, GLOBAL_FLOW_COUNT),
        _ => Ok(()),
    });
    if let Err(error) = result.await? {
        tracing::debug!(%error, "failed to enable receive flow steering");
    }
    Ok(())
}

/// Steers a link's packets to the CPU running the receiving process. The link must be in the
/// calling thread's namespace.
pub(crate) fn enable_link_rfs(link: &str) {
    let result = open_flow_count(link, OFlags::WRONLY)
        .and_then(|mut file| file.write_all(LINK_FLOW_COUNT.as_bytes()));
    if let Err(error) = result {
        tracing::debug!(link, %error, "failed to enable receive flow steering on link");
    }
}

/// Opens the `rps_flow_cnt` attribute of a link.
fn open_flow_count(link: &str, access: OFlags) -> io::Result<File> {
    let queue = format!("class/net/{link}/queues/rx-0/rps_flow_cnt");
    Ok(openat(mount::sysfs()?, queue, access | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Returns the flow table size of a link.
#[cfg(test)]
pub(crate) fn link_flow_count(link: &str) -> io::Result<String> {
    io::read_to_string(open_flow_count(link, OFlags::RDONLY)?)
}
