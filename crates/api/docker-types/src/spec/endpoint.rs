//! Endpoint spec JSON: service discovery and published ports.

use swarm_api::{self as api, EndpointMode, LbPolicy, Protocol, PublishMode};

use crate::wire::decode::Result;
use crate::wire::name::{Name, Named, choose};
use crate::wire::value::{Extension, Nanos, ZeroIsUnset};
use crate::wire::{Mirror, objects};

/// The only supported version of the PROXY protocol.
const PROXY_VERSION: &str = "v2";

objects! {
    /// The load balancing and published ports of a service.
    pub struct EndpointSpec mirrors api::EndpointSpec {
        mode: Name<EndpointMode>,
        ports: Vec<PortConfig> [omitempty],
        lb_policy: Extension<Name<LbPolicy>> as "LBPolicy" [omitempty],
        idle_timeout: Extension<ZeroIsUnset<Nanos>> [omitempty],
    }

    /// A published port.
    pub struct PortConfig {
        name: String [omitempty],
        protocol: Name<Protocol>,
        target_port: u32,
        published_port: u32 [omitempty],
        /// `ingress`, `host`, or the extension `local`, which publishes the port only on nodes that
        /// run a task.
        publish_mode: String,
        host_ip: Extension<String> as "HostIP" [omitempty],
        proxy: Extension<String> [omitempty],
        allow: Extension<Vec<String>> [omitempty],
    }
}

impl Named for Protocol {
    const ALL: &'static [Self] = &[Self::Tcp, Self::Udp, Self::Sctp];

    fn name(self) -> &'static str {
        api::network::port::protocol_name(self)
    }
}

impl Mirror for PortConfig {
    type Api = api::PortConfig;

    fn from_api(port: &api::PortConfig) -> Self {
        Self {
            name: port.name.clone(),
            protocol: Name(port.protocol()),
            target_port: port.target,
            published_port: port.published,
            publish_mode: api::network::port::mode_name(port).into(),
            host_ip: Extension::new(port.host_ip.clone()),
            proxy: Extension(port.proxy.then(|| PROXY_VERSION.into())),
            allow: Extension::new(port.allow.clone()),
        }
    }

    fn into_api(self) -> Result<api::PortConfig> {
        let modes = [
            ("ingress", (PublishMode::Ingress, false)),
            ("host", (PublishMode::Host, false)),
            ("local", (PublishMode::Ingress, true)),
        ];
        let (mode, local) = choose("port PublishMode", &self.publish_mode, &modes)?;

        let proxy_versions = [("", false), (PROXY_VERSION, true)];
        Ok(api::PortConfig {
            name: self.name,
            protocol: self.protocol.into_api()?,
            target: self.target_port,
            published: self.published_port,
            mode: mode.into(),
            local,
            host_ip: self.host_ip.into_api()?,
            proxy: choose("port Proxy", &self.proxy.into_api()?, &proxy_versions)?,
            allow: self.allow.into_api()?,
        })
    }
}
