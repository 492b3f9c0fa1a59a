//! Reasons that an address or port cannot be allocated. Users see them as the status message of a
//! pending task, or as the error of a request to connect a container.

use std::net::IpAddr;

use ipnet::Ipv4Net;

use super::port::DYNAMIC_PORTS;

/// A failed allocation. `network` is always the name of a network, or its ID if it was removed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AllocationError {
    #[error("network {network} no longer exists")]
    NetworkRemoved { network: String },

    #[error("the service publishes ingress ports, but the ingress network no longer exists")]
    IngressRemoved,

    /// No subnet is selected until a node has reported the routes that it must not overlap.
    #[error("network {network} has no subnet yet: waiting for a node to register")]
    AwaitingHostRoutes { network: String },

    #[error(
        "no free subnet for network {network} (pool {}, /{prefix_len} each): remove unused \
         networks or create it with --subnet",
        join(.pools)
    )]
    NoFreeSubnet { network: String, pools: Vec<Ipv4Net>, prefix_len: u8 },

    #[error(
        "no free address in network {network} ({}, {used} of {size} in use){}: expand it with \
         'swarmctl network update --add-subnet CIDR {network}', or remove services or tasks \
         from it",
        join(.subnets),
        expansion_note(*.auto_expands)
    )]
    NoFreeAddress {
        network: String,
        subnets: Vec<Ipv4Net>,
        used: u64,
        size: u64,
        auto_expands: bool,
    },

    #[error("address {address} is not in any subnet of network {network}")]
    OutsideSubnets { address: String, network: String },

    #[error("address {address} of network {network} is already in use")]
    AddressInUse { address: String, network: String },

    /// Another task or container still holds a static address of the service.
    #[error("waiting for address {address} of network {network} to be free")]
    StaticAddressHeld { address: IpAddr, network: String },

    #[error(
        "containers on a worker may use at most half of the available addresses of network \
         {network}: add more with 'swarmctl network update --add-subnet CIDR {network}'"
    )]
    QuotaExceeded { network: String },

    #[error("port {port} is already published by service {service}: use a different port")]
    PortInUse { port: u32, service: String },

    #[error(
        "no free port in the range {} to {}: specify a published port",
        DYNAMIC_PORTS.start(),
        DYNAMIC_PORTS.end()
    )]
    NoFreePort,
}

fn join(subnets: &[Ipv4Net]) -> String {
    let subnets: Vec<String> = subnets.iter().map(ToString::to_string).collect();
    subnets.join(", ")
}

fn expansion_note(auto_expands: bool) -> &'static str {
    if auto_expands { ", and no free subnet is available for expansion" } else { "" }
}
