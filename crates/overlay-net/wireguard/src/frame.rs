//! Frame processing between a TAP device and the network. `segment` splits superframes (frames
//! larger than the MTU, produced by generic segmentation offload, GSO) into MTU-sized frames,
//! `coalesce` merges them again and `vxlan` encapsulates them. Performs no I/O.

pub mod checksum;
pub mod coalesce;
pub mod ethernet;
mod layout;
pub mod probe;
pub mod segment;
pub mod virtio_net;
pub mod vxlan;
