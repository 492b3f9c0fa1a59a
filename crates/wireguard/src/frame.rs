//! Frames between a TAP device and the network: `segment` splits the kernel's superframes into frames that fit the MTU,
//! `coalesce` merges them again, `vxlan` encapsulates them. Pure.

pub mod checksum;
pub mod coalesce;
pub mod ethernet;
pub mod segment;
pub mod virtio_net;
pub mod vxlan;
