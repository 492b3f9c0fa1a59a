//! The header that a TAP device with offloads prepends to each frame: `struct virtio_net_hdr`
//! (VIRTIO specification, section 5.1.6) in native byte order, without `num_buffers`.

/// Header length in bytes.
pub const HEADER_LEN: usize = 10;
/// The checksum at `csum_start + csum_offset` is partial.
pub const NEEDS_CSUM: u8 = 1;
/// The checksum has been verified.
pub const DATA_VALID: u8 = 2;

const GSO_NONE: u8 = 0;
const GSO_TCPV4: u8 = 1;
const GSO_TCPV6: u8 = 4;
const GSO_UDP_L4: u8 = 5;
/// Flag on the GSO type that indicates explicit congestion notification (ECN).
const GSO_ECN: u8 = 0x80;

/// Generic segmentation offload (GSO) type of a frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Gso {
    /// A single frame.
    #[default]
    None,
    /// TCP over IPv4.
    Tcp4,
    /// TCP over IPv6.
    Tcp6,
    /// UDP over IPv4 or IPv6.
    Udp,
}

/// A parsed `virtio_net_hdr`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    pub flags: u8,
    pub gso: Gso,
    /// Hint for the total length of the frame's headers.
    pub hdr_len: u16,
    /// Payload size of every segment except the last, in bytes.
    pub gso_size: u16,
    /// Offset of the transport header.
    pub csum_start: u16,
    /// Offset of the checksum field within the transport header.
    pub csum_offset: u16,
}

impl Header {
    /// Parses a header. Returns `None` for GSO types that are not enabled on the TAP device.
    pub fn parse(bytes: &[u8; HEADER_LEN]) -> Option<Self> {
        let gso = match bytes[1] & !GSO_ECN {
            GSO_NONE => Gso::None,
            GSO_TCPV4 => Gso::Tcp4,
            GSO_TCPV6 => Gso::Tcp6,
            GSO_UDP_L4 => Gso::Udp,
            _ => return None,
        };

        Some(Self {
            flags: bytes[0],
            gso,
            hdr_len: u16::from_ne_bytes([bytes[2], bytes[3]]),
            gso_size: u16::from_ne_bytes([bytes[4], bytes[5]]),
            csum_start: u16::from_ne_bytes([bytes[6], bytes[7]]),
            csum_offset: u16::from_ne_bytes([bytes[8], bytes[9]]),
        })
    }

    pub fn to_bytes(&self) -> [u8; HEADER_LEN] {
        let kind = match self.gso {
            Gso::None => GSO_NONE,
            Gso::Tcp4 => GSO_TCPV4,
            Gso::Tcp6 => GSO_TCPV6,
            Gso::Udp => GSO_UDP_L4,
        };

        let mut bytes = [0; HEADER_LEN];
        bytes[0] = self.flags;
        bytes[1] = kind;
        bytes[2..4].copy_from_slice(&self.hdr_len.to_ne_bytes());
        bytes[4..6].copy_from_slice(&self.gso_size.to_ne_bytes());
        bytes[6..8].copy_from_slice(&self.csum_start.to_ne_bytes());
        bytes[8..10].copy_from_slice(&self.csum_offset.to_ne_bytes());
        bytes
    }
}
