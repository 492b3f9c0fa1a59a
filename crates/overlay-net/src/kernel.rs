//! Linux kernel interfaces other than netlink: namespaces, sysctls, devices and special socket
//! types.

pub(crate) mod bpf;
pub mod capture;
pub(crate) mod ethtool;
pub(crate) mod mount;
mod namespace_thread;
pub mod netns;
pub(crate) mod ping;
pub(crate) mod snmp;
pub(crate) mod sysctl;
pub(crate) mod tap;
pub(crate) mod user_namespace;
