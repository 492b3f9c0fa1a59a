//! Netlink access: links, addresses and routes (`link`), the host's addresses (`address`), socket
//! diagnostics (`sock_diag`), change notifications (`watch`) and low-level message encoding
//! (`message`).

pub mod address;
pub mod link;
pub(crate) mod message;
pub mod sock_diag;
pub(crate) mod watch;
