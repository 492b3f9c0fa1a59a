//! Distributes the packets of networks that are not encrypted over the processors (RPS and RFS: Linux, networking/scaling). By
//! default the processor that sends a packet does all the work for it, up to the socket of a container on the same node, while
//! others idle. On a kernel that cannot do it, everything stays as it was.

use std::fs::{self, File};
use std::io::{self, Write};

use rustix::fs::{Mode, OFlags, openat};

use crate::error::Result;
use crate::kernel::mount;
use crate::kernel::netns::NetNs;

/// The processors that serve new interrupts: all, unless the host reserves some for other purposes.
const DEFAULT_AFFINITY: &str = "/proc/irq/default_smp_affinity";
/// The processors that packets of new links are distributed over (Linux 6.3).
const DEFAULT_MASK: &str = "/proc/sys/net/core/rps_default_mask";
/// The number of flows for which the machine remembers on which processor their program runs. Only the first network namespace
/// has the setting.
const SOCK_FLOW_ENTRIES: &str = "/proc/sys/net/core/rps_sock_flow_entries";
/// The number that Linux's documentation proposes for a server of moderate load. Each entry takes 4 bytes.
const GLOBAL_FLOW_COUNT: &str = "32768";
/// The number of flows of one link. Each takes 8 bytes, and few of a container's are busy at a time.
const LINK_FLOW_COUNT: &str = "1024";

/// Distributes packets of links that are made later over the processors.
pub(crate) async fn enable_rps(ns: &NetNs) -> Result<()> {
    let result = ns.run(|| fs::write(DEFAULT_MASK, fs::read(DEFAULT_AFFINITY)?)).await?;
    if let Err(error) = result {
        tracing::debug!(%error, "could not distribute packets over the processors");
    }
    Ok(())
}

/// Makes the machine remember on which processors programs run that receive packets, unless it does so already. That changes
/// nothing for links without [`follow_programs_here`].
pub(crate) async fn enable_global_rfs(host: &NetNs) -> Result<()> {
    let result = host.run(|| match fs::read_to_string(SOCK_FLOW_ENTRIES)?.trim() {
        "0" => fs::write(SOCK_FLOW_ENTRIES, GLOBAL_FLOW_COUNT),
        _ => Ok(()),
    });
    if let Err(error) = result.await? {
        tracing::debug!(%error, "could not make packets follow the programs that receive them");
    }
    Ok(())
}

/// Has a link's packets handled by the processor on which the receiving program runs. The link is in the calling thread's
/// namespace.
pub(crate) fn enable_link_rfs(link: &str) {
    let enable = || open_flow_count(link, OFlags::WRONLY)?.write_all(LINK_FLOW_COUNT.as_bytes());
    if let Err(error) = enable() {
        tracing::debug!(link, %error, "could not make packets of a link follow programs");
    }
}

/// Opens the setting with the number of flows of a link.
fn open_flow_count(link: &str, access: OFlags) -> io::Result<File> {
    let queue = format!("class/net/{link}/queues/rx-0/rps_flow_cnt");
    Ok(openat(mount::sysfs()?, queue, access | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// The number of flows of a link.
#[cfg(test)]
pub(crate) fn link_flow_count(link: &str) -> io::Result<String> {
    io::read_to_string(open_flow_count(link, OFlags::RDONLY)?)
}
