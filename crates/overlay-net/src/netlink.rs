//! Netlink access: links, addresses and routes (`link`), the host's addresses (`address`), socket
//! diagnostics (`sock_diag`), change notifications (`watch`), IPsec policies (`xfrm`), filters on
//! links (`traffic_control`) and low-level message encoding (`message`).

pub mod address;
pub mod link;
pub(crate) mod message;
pub mod sock_diag;
pub(crate) mod traffic_control;
pub(crate) mod watch;
pub(crate) mod xfrm;
