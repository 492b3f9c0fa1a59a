//! Expressions about tracked connections: their state and direction, their zone, and how long a silent one is remembered.

use super::super::uapi::*;
use super::Rule;
use super::expression::{FIRST_REGISTER, Field};

const ETHER_SADDR: Field = Field { base: libc::NFT_PAYLOAD_LL_HEADER, offset: 6, length: 6 };

impl Rule {
    /// First packet of its connection.
    pub fn ct_state_new(self) -> Self {
        let state = self.ct(libc::NFT_CT_STATE).mask(&NF_CT_STATE_NEW.to_ne_bytes());
        state.not_equals(&[0; 4])
    }

    /// Of the direction from the server to the client.
    pub fn ct_direction_reply(self) -> Self {
        self.ct(libc::NFT_CT_DIRECTION).equals(&[IP_CT_DIR_REPLY])
    }

    /// Of a connection whose destination was rewritten.
    pub fn ct_status_dnat(self) -> Self {
        self.ct_dnat_bit().not_equals(&[0; 4])
    }

    /// Of a connection whose destination was not rewritten.
    pub fn ct_status_not_dnat(self) -> Self {
        self.ct_dnat_bit().equals(&[0; 4])
    }

    /// Puts connections that begin with this packet into a zone: they are told apart from those of other zones that have the same
    /// addresses and ports. Works before connection tracking only.
    pub fn set_ct_zone(self, zone: u16) -> Self {
        self.load(0, &zone.to_ne_bytes()).set_ct_zone_to_loaded()
    }

    /// Like [`Rule::set_ct_zone`], with the zone that the map has for the hardware address of the sender.
    pub fn set_ct_zone_by_ether_saddr(self, map: &str) -> Self {
        let ethernet =
            self.meta(libc::NFT_META_IIFTYPE, 0).equals(&libc::ARPHRD_ETHER.to_ne_bytes());
        ethernet.payload(ETHER_SADDR, 0).load_from(map).set_ct_zone_to_loaded()
    }

    /// Marks the packet with the zone of its connection.
    pub fn mark_with_ct_zone(self) -> Self {
        self.ct(libc::NFT_CT_ZONE).set_mark_to_loaded()
    }

    pub fn clear_mark(self) -> Self {
        self.load(0, &[0; 4]).set_mark_to_loaded()
    }

    /// Has the connection forgotten when it was silent as long as the named timeout says. Works on its first packet only.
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
