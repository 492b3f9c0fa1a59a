//! Internet checksum (RFC 1071), optimized for bulk traffic.

use std::net::IpAddr;

/// Location of a partial checksum, which covers only the pseudo-header. The receiving kernel
/// completes it if necessary. A full checksum is not needed between nodes, because WireGuard
/// authenticates every byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartialChecksum {
    /// Offset of the transport header, at which checksumming starts.
    pub start: u16,
    /// Offset of the checksum field within the transport header.
    pub offset: u16,
}

/// Running sum of 16-bit words in native byte order.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sum(u64);

impl Sum {
    /// Adds `bytes` to the sum. Every slice except the last must have an even length.
    pub fn add_bytes(mut self, bytes: &[u8]) -> Self {
        // Wider words give the same result, because `fold` adds the carries back in.
        let (blocks, rest) = bytes.as_chunks::<32>();
        // Most inputs are headers, which are shorter than a block.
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

    /// Adds a 16-bit value in network byte order.
    pub fn add_u16(mut self, value: u16) -> Self {
        self.0 += u64::from(value.to_be());
        self
    }

    /// Returns the sum of the TCP or UDP pseudo-header. `length` includes the transport header and
    /// payload.
    pub fn pseudo_header(source: IpAddr, destination: IpAddr, protocol: u8, length: usize) -> Self {
        let sum = match (source, destination) {
            (IpAddr::V4(source), IpAddr::V4(destination)) => {
                Self::default().add_bytes(&source.octets()).add_bytes(&destination.octets())
            }
            (IpAddr::V6(source), IpAddr::V6(destination)) => {
                Self::default().add_bytes(&source.octets()).add_bytes(&destination.octets())
            }
            _ => Self::default(),
        };

        // A superframe's length may exceed 16 bits.
        let length_high = (length >> 16) as u16;
        let length_low = length as u16;
        sum.add_u16(u16::from(protocol)).add_u16(length_high).add_u16(length_low)
    }

    /// Returns the folded sum in network byte order, as the kernel expects for a partial checksum.
    pub fn fold(self) -> [u8; 2] {
        let mut sum = self.0;
        while sum >> 16 != 0 {
            sum = (sum & 0xffff) + (sum >> 16);
        }
        (sum as u16).to_ne_bytes()
    }

    /// Returns the final checksum in network byte order.
    pub fn finish(self) -> [u8; 2] {
        (!u16::from_ne_bytes(self.fold())).to_ne_bytes()
    }

    /// Returns whether the summed bytes contain a valid checksum.
    pub fn is_valid(self) -> bool {
        self.fold() == [0xff, 0xff]
    }
}

/// Sums blocks in independent lanes so that the compiler can vectorize the loop.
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
        fn matches_reference_implementation(
            bytes in proptest::collection::vec(any::<u8>(), 0..3000),
        ) {
            let actual = u16::from_be_bytes(Sum::default().add_bytes(&bytes).finish());
            prop_assert_eq!(actual, reference_checksum(&bytes));
        }
    }

    #[test]
    fn matches_rfc_1071_example() {
        let sum = Sum::default().add_bytes(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]);
        assert_eq!(sum.fold(), [0xdd, 0xf2]);
    }
}
