//! Messages about network address translation that nodes and clients share.

/// The cause and the remedy for an unencrypted network whose packets do not reach another site.
pub const UNENCRYPTED_ACROSS_NAT: (&str, &str) = (
    "an unencrypted network cannot cross the NAT between these nodes",
    "recreate the network without --opt encrypted=false",
);
