//! TCP MSS clamping to the route MTU or to a constant.

use super::super::uapi::*;
use super::Rule;
use super::expression::{FIRST_REGISTER, TCP_FLAGS, TCP_SYN};

const TCP_RST: u8 = 0x04;
/// Kind of the TCP maximum segment size option.
const TCP_OPTION_MSS: u8 = 2;
// Offset and length of the size within that option, in bytes.
const MSS_OFFSET: u32 = 2;
const MSS_LENGTH: u32 = 2;

impl Rule {
    /// Clamps the MSS in SYN and SYN-ACK segments to the route MTU of both directions.
    pub fn clamp_mss(self) -> Self {
        // The equivalent of `tcp flags syn / syn,rst tcp option maxseg size set rt mtu` in nft(8).
        let route_mss = self.tcp_syn().expression("rt", |body| {
            body.be32(NFTA_RT_DREG, FIRST_REGISTER);
            body.be32(NFTA_RT_KEY, NFT_RT_TCPMSS);
        });

        let big_endian = route_mss.expression("byteorder", |body| {
            body.be32(NFTA_BYTEORDER_SREG, FIRST_REGISTER);
            body.be32(NFTA_BYTEORDER_DREG, FIRST_REGISTER);
            body.be32(NFTA_BYTEORDER_OP, libc::NFT_BYTEORDER_HTON as u32);
            body.be32(NFTA_BYTEORDER_LEN, MSS_LENGTH);
            body.be32(NFTA_BYTEORDER_SIZE, MSS_LENGTH);
        });

        big_endian.lower_mss_to_loaded()
    }

    /// Clamps the MSS in SYN and SYN-ACK segments to `mss` bytes.
    pub fn clamp_mss_to(self, mss: u16) -> Self {
        self.tcp_syn().load_constant(&mss.to_be_bytes()).lower_mss_to_loaded()
    }

    fn tcp_syn(self) -> Self {
        self.tcp().payload(TCP_FLAGS).mask(&[TCP_SYN | TCP_RST]).equals(&[TCP_SYN])
    }

    /// The kernel never raises the MSS.
    fn lower_mss_to_loaded(self) -> Self {
        self.expression("exthdr", |body| {
            body.be32(NFTA_EXTHDR_SREG, FIRST_REGISTER);
            body.attribute(NFTA_EXTHDR_TYPE, &[TCP_OPTION_MSS]);
            body.be32(NFTA_EXTHDR_OFFSET, MSS_OFFSET);
            body.be32(NFTA_EXTHDR_LEN, MSS_LENGTH);
            body.be32(NFTA_EXTHDR_OP, NFT_EXTHDR_OP_TCPOPT);
        })
    }
}
