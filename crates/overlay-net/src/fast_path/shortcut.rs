//! The shortcut of one network: a veth pair between its namespace and the host's, and the programs
//! that lead packets through the pair. The pair has no addresses and no routes, so it carries
//! nothing without the programs.
//!
//! The programs at the ends of the pair outlive the daemon, because the kernel detaches the programs
//! of a killed process one by one, and those that feed the pair may be the last.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::flow_cache::FlowCache;
use super::host::{HostPrograms, SHORTCUT_OBJECT};
use super::inline::keys::Keys;
use super::inline::owners::Owners;
use super::inline::{INLINE_OBJECT, InlinePrograms};
use super::peers::Peers;
use crate::error::{Context, NetError, Result};
use crate::kernel::bpf::{self, Attached, Direction, Program, Symbol};
use crate::kernel::{ethtool, sysctl};
use crate::naming;
use crate::netlink::link::Veth;
use crate::network::{Host, Network};
use crate::tunnel::{Hold, Tunnel};

/// The largest MTU of a veth. The trunk has already limited the size of the packets.
const VETH_MTU: u32 = 65_535;

/// The indexes of both ends of the veth pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct VethPair {
    pub host_end: u32,
    pub network_end: u32,
}

#[derive(Debug)]
pub(super) struct Shortcut {
    // The fields are dropped in this order, so no packet enters a shortcut that is half removed.
    pub peers: Arc<Peers>,
    _network_programs: [Attached; 3],
    /// The programs at the ends of the veth pair, unless they are permanent.
    end_programs: [Option<Attached>; 2],
    hold: Option<Hold>,
    /// Set for an encrypted network.
    owners: Option<Owners>,
    trunk: u32,
    pair: VethPair,
}

/// The way in which a program at an end of the veth pair outlives the daemon.
#[derive(Clone, Copy, Debug)]
enum Lifetime {
    /// The program stays until the pair is deleted.
    Permanent,
    /// The tunnel process holds the program for a limited time, because the network has keys.
    Held,
}

impl Shortcut {
    pub async fn open(host: &Host, programs: &HostPrograms, network: &Network) -> Result<Self> {
        let trunk = trunk_index(network).ok_or_else(|| missing("look up the trunk"))?;
        let pair = match VethPair::find(host, network).await? {
            Some(pair) => pair,
            None => VethPair::create(host, network).await?,
        };

        let vni = network.record.vni;
        let inline = programs.inline.as_ref().filter(|_| network.record.encrypted);
        let (host_program, send_program, mut symbols) = match inline {
            Some(inline) => {
                let symbols = inline.maps.symbols(programs.link, &programs.maps);
                (Arc::clone(&inline.encrypt), (INLINE_OBJECT, "divert"), symbols)
            }
            None if network.record.encrypted => return Err(missing("find the cipher")),
            None => {
                let symbols = programs.link.symbols(&programs.maps);
                (Arc::clone(&programs.transmit), (SHORTCUT_OBJECT, "encapsulate"), symbols)
            }
        };
        symbols.extend([
            ("VNI", Symbol::Number(vni)),
            ("MTU", Symbol::Number(network.record.mtu)),
            ("TRUNK_LINK", Symbol::Number(trunk)),
            ("SHORTCUT_LINK", Symbol::Number(pair.network_end)),
        ]);
        symbols.extend(programs.maps.flows.symbols());
        sysctl::write(network.ns(), sysctl::flow_cache_settings()).await?;

        let (mut owners, mut keys) = (None, None);
        if let Some(InlinePrograms { maps, .. }) = inline {
            let disable = || ethtool::disable_checksum_offload(naming::SHORTCUT_PEER);
            network.ns().run(disable).await?.context(|| "disable offloads".to_owned())?;
            let added = Owners::new(Arc::clone(maps), vni, pair.host_end);
            owners = Some(added.context(|| "add a network".to_owned())?);
            keys = Some(Keys::open(Arc::clone(maps), network).await?);
        }

        let lifetime = if inline.is_some() { Lifetime::Held } else { Lifetime::Permanent };
        let attach = move || attach_to_end(&host_program, pair.host_end, lifetime);
        let host_program = host.links.ns().run(attach).await?.context(attach_operation)?;

        // The descriptors in `symbols` must stay open, even if the caller is canceled.
        let maps = (Arc::clone(&programs.maps), inline.map(|inline| Arc::clone(&inline.maps)));
        let attach = move || -> io::Result<_> {
            let deliver = Program::load(SHORTCUT_OBJECT, "deliver", &symbols)?;
            let send = Program::load(send_program.0, send_program.1, &symbols)?;
            let cache = FlowCache::load(&symbols)?;
            drop(maps);

            let deliver = attach_to_end(&deliver, pair.network_end, lifetime)?;
            let [record, replay] = cache.attach(trunk, pair.network_end)?;
            Ok((cache, deliver, [send.attach(trunk, Direction::Egress)?, record, replay]))
        };
        let (cache, deliver, network_programs) =
            network.ns().run(attach).await?.context(attach_operation)?;

        let peers = Arc::new(Peers::new(host, programs, network, pair, keys, cache));
        programs.register(vni, &peers);
        Ok(Self {
            peers,
            _network_programs: network_programs,
            end_programs: [host_program, deliver],
            hold: None,
            owners,
            trunk,
            pair,
        })
    }

    /// Follows the network's table. After an error, the shortcut must be dropped.
    pub fn update(&mut self, network: &Network, trusted: &BTreeSet<Ipv4Addr>) -> Result<()> {
        if let (Some(owners), Some(table)) = (&mut self.owners, &network.table) {
            owners.update(table).context(|| "add the containers of other nodes".to_owned())?;
        }
        self.peers.update(network, trusted)
    }

    /// Passes the programs of an encrypted network to the tunnel process, unless it has them.
    pub async fn hold(&mut self, inline: &InlinePrograms, tunnel: &Tunnel) -> io::Result<()> {
        if self.owners.is_some() && !self.hold.as_ref().is_some_and(Hold::is_active) {
            let programs = self.end_programs.iter().flatten().chain([&inline.decrypt]);
            let files = programs.map(Attached::duplicate).collect::<io::Result<Vec<_>>>()?;
            self.hold = Some(tunnel.hold(files).await?);
        }
        Ok(())
    }

    /// Leaves the maps unchanged when this value is dropped, so the held programs keep working.
    pub fn abandon(&mut self) {
        self.peers.abandon();
        if let Some(owners) = &mut self.owners {
            owners.abandon();
        }
    }

    /// Returns whether the network still has the trunk and the address that the shortcut uses.
    pub fn fits(&self, network: &Network) -> bool {
        trunk_index(network) == Some(self.trunk)
            && network.record.encrypted == self.owners.is_some()
            && self.peers.fits(network)
    }

    pub async fn is_intact(&self, host: &Host, network: &Network) -> bool {
        VethPair::find(host, network).await.is_ok_and(|pair| pair == Some(self.pair))
    }
}

impl Drop for Shortcut {
    fn drop(&mut self) {
        // A running probe may keep the peers for another moment.
        self.peers.clear();
    }
}

impl VethPair {
    /// Returns the network's pair if both ends are up.
    async fn find(host: &Host, network: &Network) -> Result<Option<Self>> {
        let host_end = host.links.find(&naming::shortcut(&network.record.id)).await?;
        let network_end = network.links.find(naming::SHORTCUT_PEER).await?;
        Ok(match (host_end, network_end) {
            (Some(host_end), Some(network_end)) if host_end.up && network_end.up => {
                Some(Self { host_end: host_end.index, network_end: network_end.index })
            }
            _ => None,
        })
    }

    async fn create(host: &Host, network: &Network) -> Result<Self> {
        let name = naming::shortcut(&network.record.id);
        let veth = Veth {
            name: &name,
            mac: None,
            bridge: None,
            peer: naming::SHORTCUT_PEER,
            peer_mac: None,
            peer_ns: network.ns(),
            mtu: Some(VETH_MTU),
            gso_max_size: None,
        };
        network.links.delete(naming::SHORTCUT_PEER).await?;
        let host_end = host.links.add_veth(&veth).await?;

        sysctl::write(host.links.ns(), sysctl::shortcut_settings(&name)).await?;
        sysctl::write(network.ns(), sysctl::shortcut_settings(naming::SHORTCUT_PEER)).await?;
        network.links.set_up(naming::SHORTCUT_PEER).await?;
        Ok(Self { host_end, network_end: network.links.index(naming::SHORTCUT_PEER).await? })
    }
}

/// Attaches a program to an end of the veth pair, where it overrides that of a previous daemon.
fn attach_to_end(program: &Program, end: u32, lifetime: Lifetime) -> io::Result<Option<Attached>> {
    match lifetime {
        Lifetime::Permanent => program.attach_permanently(end, Direction::Ingress).map(|()| None),
        Lifetime::Held => {
            // The program for plaintext must not be left in an encrypted network.
            bpf::detach_permanent_program(end, Direction::Ingress);
            program.attach_first(end, Direction::Ingress).map(Some)
        }
    }
}

fn trunk_index(network: &Network) -> Option<u32> {
    network.kernel_state.as_ref()?.interfaces.vxlan
}

fn missing(operation: &str) -> NetError {
    NetError::kernel(operation, nix::Error::ENODEV)
}

fn attach_operation() -> String {
    "attach programs".to_owned()
}
