//! The part of the fast path that all networks of a node share: the maps, the programs in the
//! host's namespace, and the task that serves their requests for probes.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::inline::InlinePrograms;
use super::maps::{MAX_PROBE_REQUESTS, Maps};
use super::peers::Peers;
use crate::error::{Context, Result};
use crate::kernel::bpf::{Attached, Direction, Program, Symbol};
use crate::network::Host;
use crate::tunnel::Tunnel;

/// The compiled `bpf/shortcut.c`.
pub(super) const SHORTCUT_OBJECT: &[u8] = include_bytes!("../../bpf/shortcut.o");
/// Interval at which the requests for probes are read.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);

/// The host's link to the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DataPathLink {
    pub index: u32,
    pub address: Ipv4Addr,
    /// The UDP port of unencrypted networks.
    pub port: u16,
}

/// The peers of each network that has a shortcut, by VNI.
type Networks = Mutex<BTreeMap<u32, Weak<Peers>>>;

#[derive(Debug)]
pub(super) struct HostPrograms {
    pub link: DataPathLink,
    pub maps: Arc<Maps>,
    /// The program for the host's end of each veth pair.
    pub transmit: Arc<Program>,
    /// Loaded for the first encrypted network.
    pub inline: Option<InlinePrograms>,
    networks: Arc<Networks>,
    _decapsulate: Attached,
    _probe_task: AbortOnDropHandle<()>,
}

impl DataPathLink {
    /// Returns the symbols that the programs of the host and of the networks have in common.
    pub fn symbols(self, maps: &Maps) -> Vec<(&'static str, Symbol)> {
        let mut symbols = maps.symbols();
        symbols.extend([
            ("LOCAL_ADDRESS", Symbol::Number(u32::from_ne_bytes(self.address.octets()))),
            ("PORT", Symbol::Number(self.port.into())),
            ("DATA_PATH_LINK", Symbol::Number(self.index)),
        ]);
        symbols
    }
}

impl HostPrograms {
    pub async fn load(host: &Host, link: DataPathLink) -> Result<Self> {
        let load = move || -> io::Result<_> {
            let maps = Maps::new()?;
            let symbols = link.symbols(&maps);
            let transmit = Program::load(SHORTCUT_OBJECT, "transmit", &symbols)?;
            let decapsulate = Program::load(SHORTCUT_OBJECT, "decapsulate", &symbols)?;
            Ok((Arc::new(maps), transmit, decapsulate.attach(link.index, Direction::Ingress)?))
        };
        let loaded = host.links.ns().run(load).await?;
        let (maps, transmit, decapsulate) = loaded.context(|| "load programs".to_owned())?;

        let networks = Arc::<Networks>::default();
        let task = tokio::spawn(serve_probe_requests(Arc::clone(&maps), Arc::clone(&networks)));
        Ok(Self {
            link,
            maps,
            transmit: Arc::new(transmit),
            inline: None,
            networks,
            _decapsulate: decapsulate,
            _probe_task: AbortOnDropHandle::new(task),
        })
    }

    /// Loads the programs for encrypted networks, unless they are loaded.
    pub async fn load_inline(&mut self, host: &Host, tunnel: &Tunnel) -> Result<()> {
        if self.inline.is_none() {
            let (maps, checks) = (Arc::clone(&self.maps), tunnel.route_checks());
            self.inline =
                Some(InlinePrograms::load(host.links.ns(), self.link, maps, checks).await?);
        }
        Ok(())
    }

    /// Serves the requests for probes of a network for as long as `peers` exists.
    pub fn register(&self, vni: u32, peers: &Arc<Peers>) {
        let mut networks = self.networks.lock();
        networks.retain(|_, peers| peers.strong_count() > 0);
        networks.insert(vni, Arc::downgrade(peers));
    }
}

/// Probes the peers that have traffic, so an idle network sends nothing. If this task ends, the
/// leases expire.
async fn serve_probe_requests(maps: Arc<Maps>, networks: Arc<Networks>) {
    loop {
        tokio::time::sleep(REQUEST_INTERVAL).await;

        let mut requests: BTreeMap<u32, BTreeMap<Ipv4Addr, u64>> = BTreeMap::new();
        for _ in 0..MAX_PROBE_REQUESTS {
            let Some((id, time)) = maps.probe_requests.pop() else { break };
            requests.entry(id.vni).or_default().insert(id.node_address.into(), time);
        }

        let mut renewals = Vec::new();
        for (vni, requests) in requests {
            if let Some(peers) = networks.lock().get(&vni).and_then(Weak::upgrade) {
                renewals.push(async move { peers.renew_leases(requests).await });
            }
        }
        join_all(renewals).await;
    }
}
