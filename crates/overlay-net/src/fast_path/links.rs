//! The veth pairs of a shortcut. They have no addresses and no routes, so they carry nothing without
//! the programs.

use crate::error::{Context, Result};
use crate::kernel::{ethtool, sysctl};
use crate::naming;
use crate::netlink::link::{Links, Veth};
use crate::network::{Host, Network};

/// The largest MTU of a veth. The trunk has already limited the size of the packets.
const VETH_MTU: u32 = 65_535;

/// The indexes of the links of one network's shortcut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ShortcutLinks {
    pub host_end: u32,
    pub network_end: u32,
    /// The sending and the receiving end of the pair that leads to the cipher, inside the namespace
    /// of an encrypted network.
    pub inner: Option<[u32; 2]>,
}

/// The place and the name of one end of a pair.
type End<'a> = (&'a Links, &'a str);

impl ShortcutLinks {
    /// Returns the network's links if all are up.
    pub async fn find(host: &Host, network: &Network) -> Result<Option<Self>> {
        let name = naming::shortcut(&network.record.id);
        let outer = find_pair([(&host.links, &name), (&network.links, naming::SHORTCUT_PEER)]);
        let Some([host_end, network_end]) = outer.await? else { return Ok(None) };

        let inner = find_pair(inner_ends(network)).await?;
        let links = Self { host_end, network_end, inner };
        Ok((inner.is_some() == network.record.encrypted).then_some(links))
    }

    /// Replaces the network's links.
    pub async fn create(host: &Host, network: &Network) -> Result<Self> {
        Self::delete(network).await?;
        let name = naming::shortcut(&network.record.id);
        let outer = create_pair([(&host.links, &name), (&network.links, naming::SHORTCUT_PEER)]);
        let [host_end, network_end] = outer.await?;

        let mut inner = None;
        if network.record.encrypted {
            inner = Some(create_pair(inner_ends(network)).await?);
        }
        Ok(Self { host_end, network_end, inner })
    }

    pub async fn delete(network: &Network) -> Result<()> {
        network.links.delete(naming::SHORTCUT_PEER).await?;
        network.links.delete(naming::INNER_PAIR[0]).await
    }
}

/// Makes the kernel complete the checksums of the packets for the cipher.
pub(super) async fn disable_inner_offloads(network: &Network) -> Result<()> {
    let disable = || ethtool::disable_checksum_offload(naming::INNER_PAIR[0]);
    network.ns().run(disable).await?.context(|| "disable offloads".to_owned())
}

fn inner_ends(network: &Network) -> [End<'_>; 2] {
    naming::INNER_PAIR.map(|name| (&network.links, name))
}

async fn find_pair([first, second]: [End<'_>; 2]) -> Result<Option<[u32; 2]>> {
    Ok(match (first.0.find(first.1).await?, second.0.find(second.1).await?) {
        (Some(first), Some(second)) if first.up && second.up => Some([first.index, second.index]),
        _ => None,
    })
}

async fn create_pair(ends: [End<'_>; 2]) -> Result<[u32; 2]> {
    let [(links, name), (peer_links, peer)] = ends;
    let veth = Veth {
        name,
        mac: None,
        bridge: None,
        peer,
        peer_mac: None,
        peer_ns: peer_links.ns(),
        mtu: Some(VETH_MTU),
        gso_max_size: None,
    };
    let index = links.add_veth(&veth).await?;

    for (links, name) in ends {
        sysctl::write(links.ns(), sysctl::shortcut_settings(name)).await?;
    }
    peer_links.set_up(peer).await?;
    Ok([index, peer_links.index(peer).await?])
}
