//! Byte offsets of the fields in IP and transport headers, relative to the start of each header.

pub mod ipv4 {
    pub const TOTAL_LENGTH: usize = 2;
    pub const IDENTIFICATION: usize = 4;
    /// The flags and the fragment offset.
    pub const FRAGMENT: usize = 6;
    pub const TTL: usize = 8;
    pub const PROTOCOL: usize = 9;
    pub const CHECKSUM: usize = 10;
    pub const SOURCE: usize = 12;
    pub const DESTINATION: usize = 16;

    /// Length of a header without options.
    pub const HEADER_LEN: usize = 20;
    /// First byte of a header without options: version 4 and a length of five words.
    pub const VERSION_AND_LENGTH: u8 = 0x45;
    /// The "more fragments" flag and the fragment offset. Both are 0 in an unfragmented packet.
    pub const FRAGMENT_MASK: u16 = 0x3fff;
}

pub mod ipv6 {
    pub const PAYLOAD_LENGTH: usize = 4;
    pub const NEXT_HEADER: usize = 6;
    pub const SOURCE: usize = 8;
    pub const DESTINATION: usize = 24;
}

pub mod tcp {
    pub const SEQUENCE: usize = 4;
    pub const ACKNOWLEDGMENT: usize = 8;
    /// The upper four bits are the header length in 32-bit words.
    pub const DATA_OFFSET: usize = 12;
    pub const FLAGS: usize = 13;
    pub const WINDOW: usize = 14;
    pub const CHECKSUM: usize = 16;
    pub const URGENT_POINTER: usize = 18;

    /// Length of a header without options.
    pub const MIN_HEADER_LEN: usize = 20;
}

pub mod udp {
    pub const DESTINATION_PORT: usize = 2;
    pub const LENGTH: usize = 4;
    pub const CHECKSUM: usize = 6;
}
