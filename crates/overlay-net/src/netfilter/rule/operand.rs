//! The conditions of a third-party rule, as expressions of this crate's rules.

use super::Rule;
use super::expression::{
    DESTINATION_ADDRESS, DESTINATION_PORT, FIRST_REGISTER, Field as Header, SOURCE_ADDRESS,
    SOURCE_PORT,
};
use crate::netfilter::filter::{ByteRange, Field, Operand};
use crate::netfilter::uapi::*;

impl Rule {
    /// Loads at least `length` bytes of an operand. Returns `None` for a field that is not a part
    /// of the packet's headers or of its input interface.
    pub fn load_operand(self, operand: &Operand, length: usize) -> Option<Self> {
        let length = length.max(operand.mask.as_ref().map_or(0, Vec::len)) as u32;
        let loaded = match operand.field {
            Field::Protocol => self.meta(libc::NFT_META_L4PROTO),
            Field::InputName => self.meta(libc::NFT_META_IIFNAME),
            Field::InputIndex => self.meta(libc::NFT_META_IIF),
            Field::SourceAddress => self.payload(Header { length, ..SOURCE_ADDRESS }),
            Field::DestinationAddress => self.payload(Header { length, ..DESTINATION_ADDRESS }),
            Field::SourcePort => self.payload(Header { length, ..SOURCE_PORT }),
            Field::DestinationPort => self.payload(Header { length, ..DESTINATION_PORT }),
            Field::Family
            | Field::TcpFlags
            | Field::OutputName
            | Field::OutputIndex
            | Field::DestinationType
            | Field::State
            | Field::ExtensionState
            | Field::Status => return None,
        };

        Some(match &operand.mask {
            Some(mask) => loaded.mask(mask),
            None => loaded,
        })
    }

    /// Matches if the loaded value is in `range`.
    pub fn in_range(self, range: &ByteRange) -> Self {
        self.range(NFT_RANGE_EQ, libc::NFT_CMP_EQ, range)
    }

    pub fn not_in_range(self, range: &ByteRange) -> Self {
        self.range(NFT_RANGE_NEQ, libc::NFT_CMP_NEQ, range)
    }

    /// `comparison` is the equivalent of `operation` for a single value, which nft(8) can list
    /// for every field.
    fn range(self, operation: u32, comparison: libc::c_int, range: &ByteRange) -> Self {
        if range.start() == range.end() {
            return self.compare(comparison, range.start());
        }

        self.expression("range", |body| {
            body.be32(NFTA_RANGE_SREG, FIRST_REGISTER);
            body.be32(NFTA_RANGE_OP, operation);
            body.nested(NFTA_RANGE_FROM_DATA, |data| {
                data.attribute(NFTA_DATA_VALUE, range.start())
            });
            body.nested(NFTA_RANGE_TO_DATA, |data| data.attribute(NFTA_DATA_VALUE, range.end()));
        })
    }
}
