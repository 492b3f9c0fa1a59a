//! The internet checksum (RFC 1071), fast enough for every byte of a network.

use std::net::IpAddr;

/// A checksum of which only the sum of the pseudo header was computed. The receiver computes the rest if it is needed. Nodes do
/// not need it, as WireGuard authenticates every byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartialChecksum {
    /// Offset of the transport header, where the sum begins.
    pub start: u16,
    /// Offset of the checksum in that header.
    pub offset: u16,
}

/// A sum in progress, of 16-bit words as they lie in memory.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sum(u64);

impl Sum {
    /// The sum over these bytes too. All but the last slice of a sum must have an even length.
    pub fn add_bytes(mut self, bytes: &[u8]) -> Self {
        let (blocks, rest) = bytes.as_chunks::<32>();
        // Most sums are over a header, which is shorter than a block.
        if !blocks.is_empty() {
            self.0 += sum_blocks(blocks);
        }
        let (quads, rest) = rest.as_chunks::<4>();
        for word in quads {
            self.0 += u64::from(u32::from_ne_bytes(*word));
        }
        let (pairs, last) = rest.as_chunks::<2>();
        for pair in pairs {
            self.0 += u64::from(u16::from_ne_bytes(*pair));
        }
        if let [last] = last {
            self.0 += u64::from(u16::from_ne_bytes([*last, 0]));
        }
        self
    }

    /// Adds a number in network order.
    pub fn add_u16(mut self, value: u16) -> Self {
        self.0 += u64::from(value.to_be());
        self
    }

    /// The pseudo header of TCP and UDP: addresses, protocol and length of header and payload.
    pub fn pseudo(source: IpAddr, target: IpAddr, protocol: u8, length: usize) -> Self {
        let sum = match (source, target) {
            (IpAddr::V4(a), IpAddr::V4(b)) => {
                Self::default().add_bytes(&a.octets()).add_bytes(&b.octets())
            }
            (IpAddr::V6(a), IpAddr::V6(b)) => {
                Self::default().add_bytes(&a.octets()).add_bytes(&b.octets())
            }
            _ => Self::default(),
        };
        // The length of a superframe may need more than 16 bits.
        let (high, low) = ((length >> 16) as u16, length as u16);
        sum.add_u16(u16::from(protocol)).add_u16(high).add_u16(low)
    }

    /// The folded sum in network order, as the kernel expects it in the place of a partial checksum.
    pub fn partial(self) -> [u8; 2] {
        let mut sum = self.0;
        while sum >> 16 != 0 {
            sum = (sum & 0xffff) + (sum >> 16);
        }
        (sum as u16).to_ne_bytes()
    }

    /// The checksum in network order.
    pub fn finish(self) -> [u8; 2] {
        (!u16::from_ne_bytes(self.partial())).to_ne_bytes()
    }

    /// Whether the summed bytes include their right checksum.
    pub fn is_valid(self) -> bool {
        self.partial() == [0xff, 0xff]
    }
}

/// Sums many bytes in parallel lanes, for which the compiler uses vector instructions.
fn sum_blocks(blocks: &[[u8; 32]]) -> u64 {
    let mut lanes = [0u64; 8];
    for block in blocks {
        for (lane, word) in lanes.iter_mut().zip(block.as_chunks::<4>().0) {
            *lane += u64::from(u32::from_ne_bytes(*word));
        }
    }
    lanes.iter().map(|lane| (lane & 0xffff_ffff) + (lane >> 32)).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn reference_checksum(bytes: &[u8]) -> u16 {
        let mut sum = 0u32;
        for pair in bytes.chunks(2) {
            sum += u32::from(pair[0]) << 8 | u32::from(*pair.get(1).unwrap_or(&0));
            sum = (sum & 0xffff) + (sum >> 16);
        }
        !(sum as u16)
    }

    proptest! {
        #[test]
        fn matches_reference_implementation(bytes in proptest::collection::vec(any::<u8>(), 0..3000)) {
            prop_assert_eq!(u16::from_be_bytes(Sum::default().add_bytes(&bytes).finish()), reference_checksum(&bytes));
        }
    }

    #[test]
    fn matches_rfc_1071_example() {
        let sum = Sum::default().add_bytes(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]);
        assert_eq!(sum.partial(), [0xdd, 0xf2]);
    }
}
