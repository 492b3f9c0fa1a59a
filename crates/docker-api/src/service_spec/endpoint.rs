//! Parses the `EndpointSpec` of a service.

use swarm_api::{EndpointMode, EndpointSpec, PortConfig, Protocol, PublishMode};

use crate::error::Result;
use crate::fields::Fields;

use super::extensions;

pub(super) fn parse(mut spec: Fields) -> Result<EndpointSpec> {
    let modes = [("vip", EndpointMode::Vip), ("dnsrr", EndpointMode::Dnsrr)];
    let ports = spec.objects("Ports")?.into_iter().map(parse_port).collect::<Result<_>>()?;
    let mut endpoint = EndpointSpec {
        mode: spec.one_of("Mode", &modes)?.into(),
        ports,
        ..EndpointSpec::default()
    };
    extensions::parse_endpoint(&mut spec, &mut endpoint)?;
    Ok(endpoint)
}

fn parse_port(mut config: Fields) -> Result<PortConfig> {
    let protocols = [("tcp", Protocol::Tcp), ("udp", Protocol::Udp), ("sctp", Protocol::Sctp)];
    // `local` is an extension that publishes the port only on nodes that run a task.
    let modes = [
        ("ingress", (PublishMode::Ingress, false)),
        ("host", (PublishMode::Host, false)),
        ("local", (PublishMode::Ingress, true)),
    ];
    let (mode, local) = config.one_of("PublishMode", &modes)?;
    Ok(PortConfig {
        name: config.string("Name")?,
        protocol: config.one_of("Protocol", &protocols)?.into(),
        target: config.number("TargetPort")?.unwrap_or(0),
        published: config.number("PublishedPort")?.unwrap_or(0),
        mode: mode.into(),
        local,
        host_ip: config.string("HostIP")?,
        proxy: config.one_of("Proxy", &[("", false), ("v2", true)])?,
    })
}
