//! Connection tracking expressions: state, direction, mark, zone and idle timeout.

use super::super::filter::{XT_STATE_DNAT, conntrack_match_info};
use super::super::uapi::*;
use super::Rule;
use super::expression::{FIRST_REGISTER, Field};

const ETHER_SADDR: Field = Field { base: libc::NFT_PAYLOAD_LL_HEADER, offset: 6, length: 6 };
const ESTABLISHED_OR_RELATED: u32 = NF_CT_STATE_ESTABLISHED | NF_CT_STATE_RELATED;
/// The revision of the `conntrack` match that [`conntrack_match_info`] encodes.
const CONNTRACK_REVISION: u32 = 3;
const NO_BITS: [u8; 4] = [0; 4];

impl Rule {
    /// Matches the first packet of a connection.
    pub fn ct_state_new(self) -> Self {
        let state = self.ct(libc::NFT_CT_STATE).mask(&NF_CT_STATE_NEW.to_ne_bytes());
        state.not_equals(&NO_BITS)
    }

    /// Matches packets that belong or are related to an established connection.
    pub fn ct_state_established_or_related(self) -> Self {
        self.ct(libc::NFT_CT_STATE).mask(&ESTABLISHED_OR_RELATED.to_ne_bytes()).not_equals(&NO_BITS)
    }

    /// Matches packets that refer to another connection, such as ICMP errors.
    pub fn ct_state_related(self) -> Self {
        self.ct(libc::NFT_CT_STATE).mask(&NF_CT_STATE_RELATED.to_ne_bytes()).not_equals(&NO_BITS)
    }

    /// Matches packets that belong to no connection and cannot start one.
    pub fn ct_state_invalid(self) -> Self {
        self.ct(libc::NFT_CT_STATE).mask(&NF_CT_STATE_INVALID.to_ne_bytes()).not_equals(&NO_BITS)
    }

    pub fn ct_mark_is(self, mark: u32) -> Self {
        self.ct(libc::NFT_CT_MARK).equals(&mark.to_ne_bytes())
    }

    pub fn set_ct_mark(self, mark: u32) -> Self {
        self.load_constant(&mark.to_ne_bytes()).expression("ct", |body| {
            body.be32(NFTA_CT_KEY, libc::NFT_CT_MARK as u32);
            body.be32(NFTA_CT_SREG, FIRST_REGISTER);
        })
    }

    /// Matches packets from client to server.
    pub fn ct_direction_original(self) -> Self {
        self.ct(libc::NFT_CT_DIRECTION).equals(&[IP_CT_DIR_ORIGINAL])
    }

    /// The `iptables` match `-m conntrack --ctstate RELATED,ESTABLISHED,DNAT`.
    pub fn xt_established_or_dnat(self) -> Self {
        self.xt_state(ESTABLISHED_OR_RELATED as u16 | XT_STATE_DNAT)
    }

    /// The `iptables` match `-m conntrack --ctstate NEW`.
    pub fn xt_new(self) -> Self {
        self.xt_state(NF_CT_STATE_NEW as u16)
    }

    fn xt_state(self, states: u16) -> Self {
        let info = conntrack_match_info(states);
        self.expression("match", |body| {
            body.string(NFTA_MATCH_NAME, "conntrack");
            body.be32(NFTA_MATCH_REV, CONNTRACK_REVISION);
            body.attribute(NFTA_MATCH_INFO, &info);
        })
    }

    /// Matches packets in the reply direction, from server to client.
    pub fn ct_direction_reply(self) -> Self {
        self.ct(libc::NFT_CT_DIRECTION).equals(&[IP_CT_DIR_REPLY])
    }

    /// Matches connections with destination NAT.
    pub fn ct_status_dnat(self) -> Self {
        self.ct_dnat_bit().not_equals(&NO_BITS)
    }

    /// Matches connections without destination NAT.
    pub fn ct_status_not_dnat(self) -> Self {
        self.ct_dnat_bit().equals(&NO_BITS)
    }

    /// Assigns new connections to a zone, which separates them from connections with the same tuple
    /// in other zones. Must run before connection tracking.
    pub fn set_ct_zone(self, zone: u16) -> Self {
        self.load_constant(&zone.to_ne_bytes()).set_ct_zone_to_loaded()
    }

    /// Like [`Rule::set_ct_zone`], but looks up the zone in `map` by source MAC address.
    pub fn set_ct_zone_by_ether_saddr(self, map: &str) -> Self {
        let ethernet = self.meta(libc::NFT_META_IIFTYPE).equals(&libc::ARPHRD_ETHER.to_ne_bytes());
        ethernet.payload(ETHER_SADDR).load_from_map(map).set_ct_zone_to_loaded()
    }

    /// Sets the packet mark to the connection's zone.
    pub fn mark_with_ct_zone(self) -> Self {
        self.ct(libc::NFT_CT_ZONE).set_mark_to_loaded()
    }

    pub fn set_mark(self, mark: u32) -> Self {
        self.load_constant(&mark.to_ne_bytes()).set_mark_to_loaded()
    }

    pub fn clear_mark(self) -> Self {
        self.load_constant(&NO_BITS).set_mark_to_loaded()
    }

    /// Applies the named idle timeout to the connection. Only effective on the first packet.
    pub fn ct_timeout(self, timeout: &str) -> Self {
        self.expression("objref", |body| {
            body.be32(NFTA_OBJREF_IMM_TYPE, NFT_OBJECT_CT_TIMEOUT);
            body.string(NFTA_OBJREF_IMM_NAME, timeout);
        })
    }

    fn ct(self, key: libc::c_int) -> Self {
        self.expression("ct", |body| {
            body.be32(NFTA_CT_DREG, FIRST_REGISTER);
            body.be32(NFTA_CT_KEY, key as u32);
        })
    }

    fn ct_dnat_bit(self) -> Self {
        self.ct(libc::NFT_CT_STATUS).mask(&IPS_DST_NAT.to_ne_bytes())
    }

    fn set_ct_zone_to_loaded(self) -> Self {
        self.expression("ct", |body| {
            body.be32(NFTA_CT_KEY, libc::NFT_CT_ZONE as u32);
            body.attribute(NFTA_CT_DIRECTION, &[IP_CT_DIR_ORIGINAL]);
            body.be32(NFTA_CT_SREG, FIRST_REGISTER);
        })
    }

    fn set_mark_to_loaded(self) -> Self {
        self.expression("meta", |body| {
            body.be32(NFTA_META_KEY, libc::NFT_META_MARK as u32);
            body.be32(NFTA_META_SREG, FIRST_REGISTER);
        })
    }
}
