//! The shortcut of one network: the programs that lead its packets through its links.
//!
//! The programs at the ends of the links outlive the daemon, because the kernel detaches the programs
//! of a killed process one by one, and those that feed a link may be the last. `transmit` and `deliver`
//! stay until the link is deleted. The cipher has keys, so the tunnel process holds it for a limited time.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::flow_cache::FlowCache;
use super::host::{HostPrograms, SHORTCUT_OBJECT};
use super::inline::keys::Keys;
use super::inline::owners::Owners;
use super::inline::{INLINE_OBJECT, InlinePrograms};
use super::links::{ShortcutLinks, disable_inner_offloads};
use super::peers::Peers;
use crate::error::{Context, NetError, Result};
use crate::kernel::bpf::{Attached, Direction, Program, Symbol};
use crate::kernel::sysctl;
use crate::network::{Host, Network};
use crate::tunnel::{Hold, Tunnel};

#[derive(Debug)]
pub(super) struct Shortcut {
    // The fields are dropped in this order, so no packet enters a shortcut that is half removed.
    pub peers: Arc<Peers>,
    _network_programs: Vec<Attached>,
    /// Set for an encrypted network, like `owners`.
    encrypt: Option<Attached>,
    hold: Option<Hold>,
    owners: Option<Owners>,
    trunk: u32,
    links: ShortcutLinks,
}

/// The inputs of the programs in a network's namespace.
struct NetworkSide {
    symbols: Vec<(&'static str, Symbol)>,
    trunk: u32,
    links: ShortcutLinks,
    /// Whether the links may still get packets from the programs of the previous daemon.
    is_inherited: bool,
    encrypt: Option<Arc<Program>>,
}

impl Shortcut {
    pub async fn open(host: &Host, programs: &HostPrograms, network: &Network) -> Result<Self> {
        let trunk = trunk_index(network).ok_or_else(|| missing("look up the trunk"))?;
        let inline = programs.inline.as_ref().filter(|_| network.record.encrypted);
        if network.record.encrypted && inline.is_none() {
            return Err(missing("find the cipher"));
        }

        let (links, is_inherited) = match ShortcutLinks::find(host, network).await? {
            Some(links) => (links, true),
            None => (ShortcutLinks::create(host, network).await?, false),
        };
        sysctl::write(network.ns(), sysctl::flow_cache_settings()).await?;

        let (mut owners, mut keys) = (None, None);
        if let Some(InlinePrograms { maps, .. }) = inline {
            disable_inner_offloads(network).await?;
            owners = Some(Owners::new(Arc::clone(maps), network.record.vni));
            keys = Some(Keys::open(Arc::clone(maps), network).await?);
        }

        let transmit = Arc::clone(&programs.transmit);
        let attach = move || transmit.attach_permanently(links.host_end, Direction::Ingress);
        host.links.ns().run(attach).await?.context(attach_operation)?;

        let symbols = symbols(programs, inline, network, trunk, links);
        let encrypt = inline.map(|inline| Arc::clone(&inline.encrypt));
        let side = NetworkSide { symbols, trunk, links, is_inherited, encrypt };
        // The descriptors in `symbols` must stay open, even if the caller is canceled.
        let maps = (Arc::clone(&programs.maps), inline.map(|inline| Arc::clone(&inline.maps)));
        let attach = move || {
            let _maps = maps;
            side.attach()
        };
        let (cache, encrypt, network_programs) =
            network.ns().run(attach).await?.context(attach_operation)?;

        let peers = Arc::new(Peers::new(host, programs, network, links, keys, cache));
        programs.register(network.record.vni, &peers);
        Ok(Self {
            peers,
            _network_programs: network_programs,
            encrypt,
            hold: None,
            owners,
            trunk,
            links,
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
        if let Some(encrypt) = &self.encrypt
            && !self.hold.as_ref().is_some_and(Hold::is_active)
        {
            let files = vec![encrypt.duplicate()?, inline.decrypt.duplicate()?];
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
        ShortcutLinks::find(host, network).await.is_ok_and(|links| links == Some(self.links))
    }
}

impl Drop for Shortcut {
    fn drop(&mut self) {
        // A running probe may keep the peers for another moment.
        self.peers.clear();
    }
}

impl NetworkSide {
    /// Returns the flow cache, the cipher's attachment and the other attachments. Must be called in
    /// the network's namespace.
    fn attach(&self) -> io::Result<(FlowCache, Option<Attached>, Vec<Attached>)> {
        let load = |object, name| Program::load(object, name, &self.symbols);
        let network_end = self.links.network_end;

        // A second copy takes the packets of the previous daemon while its program is replaced.
        let stand_in =
            || load(SHORTCUT_OBJECT, "deliver")?.attach_first(network_end, Direction::Ingress);
        let stand_in = self.is_inherited.then(stand_in).transpose()?;
        load(SHORTCUT_OBJECT, "deliver")?.attach_permanently(network_end, Direction::Ingress)?;
        drop(stand_in);

        let cache = FlowCache::load(&self.symbols)?;
        let mut attached = Vec::from(cache.attach(self.trunk, network_end)?);

        let (mut encrypt, mut send) = (None, (SHORTCUT_OBJECT, "encapsulate"));
        if let (Some(program), Some([_, receiving_end])) = (&self.encrypt, self.links.inner) {
            // The previous daemon's cipher may still be there, and lacks the new keys.
            encrypt = Some(program.attach_first(receiving_end, Direction::Ingress)?);
            attached
                .push(load(INLINE_OBJECT, "acknowledge")?.attach(self.trunk, Direction::Ingress)?);
            send = (INLINE_OBJECT, "divert");
        }

        attached.insert(0, load(send.0, send.1)?.attach(self.trunk, Direction::Egress)?);
        Ok((cache, encrypt, attached))
    }
}

/// Returns the symbols of the programs in a network's namespace.
fn symbols(
    programs: &HostPrograms,
    inline: Option<&InlinePrograms>,
    network: &Network,
    trunk: u32,
    links: ShortcutLinks,
) -> Vec<(&'static str, Symbol)> {
    let mut symbols = match inline {
        Some(inline) => inline.maps.symbols(programs.link, &programs.maps),
        None => programs.link.symbols(&programs.maps),
    };
    symbols.extend([
        ("VNI", Symbol::Number(network.record.vni)),
        ("MTU", Symbol::Number(network.record.mtu)),
        ("TRUNK_LINK", Symbol::Number(trunk)),
        ("SHORTCUT_LINK", Symbol::Number(links.network_end)),
    ]);
    symbols.extend(links.inner.map(|[sending_end, _]| ("INNER_LINK", Symbol::Number(sending_end))));
    symbols.extend(programs.maps.flows.symbols());
    symbols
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
