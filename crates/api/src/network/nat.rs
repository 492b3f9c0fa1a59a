//! Messages about network address translation that nodes and clients share.

/// The cause and the remedy for an unencrypted network whose packets do not reach another site.
pub const UNENCRYPTED_ACROSS_NAT: (&str, &str) = (
    "an unencrypted network cannot cross the NAT between these nodes",
    "recreate the network without --opt encrypted=false, or, if both nodes are in one private \
     network, let each reach the other's cluster port at its local address",
);
