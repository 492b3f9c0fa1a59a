//! Integration tests that run the data planes of several simulated hosts with real traffic.

mod attach;
mod balance;
mod cost;
mod encrypted;
mod external;
mod fast_path;
mod firewall;
mod forwarding;
mod gateway_link;
mod harness;
mod host;
mod host_alias;
mod ingress;
mod ipv6;
mod lifecycle;
mod mtu;
mod namespaces;
mod policy;
mod port_handover;
mod port_owners;
mod repairs;
mod spoofing;
mod user_namespace;
mod vips;
