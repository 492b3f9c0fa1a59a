//! Persistent store of node-local networks and network configurations.

use std::path::PathBuf;

use ipnet::Ipv4Net;
use swarm_overlay_net::LanOptions;

use super::records::{Record, Records};
use super::{
    BridgeOptions, DEFAULT_NETWORK_NAME, Network, NetworkConfig, NetworkDefaults, NetworkOptions,
    default_network_id, lan, subnet,
};
use crate::error::{Result, SandboxError};

/// Subdirectory of the config-only networks.
const CONFIGS_DIR: &str = "configs";
/// Subdirectory of the instances of swarm-scoped networks.
const INSTANCES_DIR: &str = "instances";

/// The networks of this node. Callers must serialize modifications.
pub(crate) struct NetworkStore {
    pub networks: Records<Network>,
    pub configs: Records<NetworkConfig>,
    pub instances: Records<Network>,
    pub defaults: NetworkDefaults,
}

impl Record for Network {
    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn created_at(&self) -> u64 {
        self.created_at
    }
}

impl Record for NetworkConfig {
    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.options.name
    }

    fn created_at(&self) -> u64 {
        self.created_at
    }
}

impl NetworkStore {
    /// Loads the records in `dir`.
    pub async fn open(dir: PathBuf, defaults: NetworkDefaults) -> Result<Self> {
        let configs = Records::open(dir.join(CONFIGS_DIR)).await?;
        let instances = Records::open(dir.join(INSTANCES_DIR)).await?;
        Ok(Self { networks: Records::open(dir).await?, configs, instances, defaults })
    }

    /// Returns the local networks and the instances of swarm-scoped networks.
    pub fn all(&self) -> Vec<Network> {
        [self.networks.list(), self.instances.list()].concat()
    }

    /// Creates a network. `routes` are the host's routes, which the subnet should not overlap.
    pub async fn create(&self, mut options: NetworkOptions, routes: &[Ipv4Net]) -> Result<Network> {
        self.check_name(&options.name)?;
        if matches!(options.driver.as_str(), "" | "bridge") {
            for (key, value) in &self.defaults.driver_options {
                options.request.options.entry(key.clone()).or_insert_with(|| value.clone());
            }
        }
        self.create_or_replace(options, routes).await
    }

    /// Creates a config-only network. Its options are validated when a network uses them, because
    /// they depend on the driver.
    pub async fn create_config(&self, options: NetworkOptions) -> Result<NetworkConfig> {
        self.check_name(&options.name)?;
        let id = generate_id(&options.name);
        self.configs.save(NetworkConfig { id, created_at: now_nanos(), options }).await
    }

    fn check_name(&self, name: &str) -> Result<()> {
        if name.trim().is_empty() {
            return Err(SandboxError::Invalid("network name is required".to_owned()));
        }
        if self.networks.contains_name(name) || self.configs.contains_name(name) {
            return Err(SandboxError::NetworkExists(name.to_owned()));
        }
        Ok(())
    }

    /// Like [`NetworkStore::create`], but replaces the default network, which has a fixed ID.
    pub async fn create_or_replace(
        &self,
        options: NetworkOptions,
        routes: &[Ipv4Net],
    ) -> Result<Network> {
        let network = self.build(generate_id(&options.name), options, routes)?;
        self.networks.save(network).await
    }

    /// Validates the options and returns a network, without storing it.
    pub fn build(
        &self,
        id: String,
        options: NetworkOptions,
        routes: &[Ipv4Net],
    ) -> Result<Network> {
        let mut others = self.all();
        others.retain(|network| network.id != id);
        let (bridge, lan_options) = parse_driver_options(&options, &others)?;

        let mut taken: Vec<_> = others.iter().map(|network| network.subnet).collect();
        for network in &others {
            taken.extend(network.extra_subnets.iter().map(|extra| extra.subnet));
        }
        let subnet = self.choose_subnet(&options, &taken, routes)?;
        let gateway = subnet::choose_gateway(subnet, options.gateway)?;
        subnet::validate_ranges(subnet, options.range, &options.reserved)?;

        let taken6: Vec<_> = others.iter().filter_map(|network| network.subnet6).collect();
        let subnet6 = subnet::choose_subnet6(options.subnet6, options.has_ipv6, &taken6)?;
        let gateway6 = subnet6
            .map(|subnet6| subnet::choose_gateway6(subnet6, options.gateway6))
            .transpose()?;

        taken.push(subnet);
        let extra_subnets = lan::resolve_extra_subnets(options.extra_subnets, taken)?;

        let has_host_route = !options.is_internal && lan_options.is_none();
        Ok(Network {
            id,
            name: options.name,
            created_at: now_nanos(),
            subnet,
            gateway,
            range: options.range,
            reserved: options.reserved,
            subnet6,
            gateway6,
            bridge,
            lan: lan_options,
            extra_subnets,
            is_internal: options.is_internal,
            is_reachable: has_host_route && !subnet::overlaps_route(&subnet, routes),
            request: options.request,
        })
    }

    fn choose_subnet(
        &self,
        options: &NetworkOptions,
        taken: &[Ipv4Net],
        routes: &[Ipv4Net],
    ) -> Result<Ipv4Net> {
        let result = subnet::choose_subnet(options.subnet, taken, routes, &self.defaults);

        // Tasks depend on the default network, so it must exist even if host routes cover all
        // pools.
        if result.is_err() && options.name == DEFAULT_NETWORK_NAME && options.subnet.is_none() {
            return subnet::validate_subnet(subnet::FALLBACK_SUBNET, taken);
        }
        result
    }
}

/// Parses the driver options and checks them against the other networks.
fn parse_driver_options(
    options: &NetworkOptions,
    others: &[Network],
) -> Result<(BridgeOptions, Option<LanOptions>)> {
    let lan_options = LanOptions::parse(&options.driver, &options.request.options)
        .map_err(|error| SandboxError::Invalid(error.to_string()))?;
    if let Some(lan_options) = lan_options {
        lan::check_parent(&lan_options, others)?;
        return Ok((BridgeOptions::default(), Some(lan_options)));
    }

    if !options.extra_subnets.is_empty() {
        let message = "bridge driver doesn't support multiple subnets";
        return Err(SandboxError::Forbidden(message.to_owned()));
    }

    let bridge = BridgeOptions::parse(&options.request.options)?;
    check_bridge_name(&bridge, others)?;
    check_gateway_mode(options)?;
    Ok((bridge, None))
}

/// Rejects the mode `isolated` on a network that has a link to the host, as Docker does.
fn check_gateway_mode(options: &NetworkOptions) -> Result<()> {
    let is_isolated = options.request.options.iter().any(|(key, value)| {
        key.starts_with("com.docker.network.bridge.gateway_mode_") && value == "isolated"
    });
    if is_isolated && !options.is_internal {
        let message = "gateway mode 'isolated' can only be used for an internal network";
        return Err(SandboxError::Invalid(message.to_owned()));
    }
    Ok(())
}

/// Rejects an interface name that another network uses.
fn check_bridge_name(bridge: &BridgeOptions, others: &[Network]) -> Result<()> {
    match others.iter().find(|other| bridge.name.is_some() && other.bridge.name == bridge.name) {
        Some(other) => Err(SandboxError::Forbidden(format!(
            "conflicts with network {}: networks have same bridge name",
            other.name
        ))),
        None => Ok(()),
    }
}

/// Generates a random network ID. The default network has a fixed ID because it is referenced
/// before the network is created.
fn generate_id(name: &str) -> String {
    if name == DEFAULT_NETWORK_NAME {
        default_network_id()
    } else {
        hex::encode(rand::random::<[u8; 32]>())
    }
}

/// Returns the current time in nanoseconds since the Unix epoch.
fn now_nanos() -> u64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_internal_network_can_be_isolated() {
        let mut options = NetworkOptions::default();
        let key = "com.docker.network.bridge.gateway_mode_ipv4";
        options.request.options.insert(key.into(), "isolated".into());
        assert!(check_gateway_mode(&options).is_err());

        options.is_internal = true;
        check_gateway_mode(&options).unwrap();
    }

    #[tokio::test]
    async fn bridge_names_are_unique() {
        let dir = tempfile::tempdir().unwrap();
        let networks = NetworkStore::open(dir.path().to_owned(), Default::default()).await.unwrap();
        let options = |name: &str| {
            let mut options = NetworkOptions { name: name.into(), ..NetworkOptions::default() };
            options.request.options.insert("com.docker.network.bridge.name".into(), "br0".into());
            options
        };
        networks.create(options("first"), &[]).await.unwrap();
        let second = networks.create(options("second"), &[]).await;
        assert!(matches!(second, Err(SandboxError::Forbidden(_))));
    }

    #[tokio::test]
    async fn networks_persist_and_use_distinct_subnets() {
        let dir = tempfile::tempdir().unwrap();
        let networks = NetworkStore::open(dir.path().to_owned(), Default::default()).await.unwrap();
        let options =
            |name: &str| NetworkOptions { name: name.into(), ..NetworkOptions::default() };
        let first = networks.create(options(DEFAULT_NETWORK_NAME), &[]).await.unwrap();
        let second = networks.create(options("app"), &[]).await.unwrap();
        assert_ne!(first.subnet, second.subnet);
        assert!(matches!(
            networks.create(options("app"), &[]).await,
            Err(SandboxError::NetworkExists(_))
        ));
        let reopened = NetworkStore::open(dir.path().to_owned(), Default::default()).await.unwrap();
        assert_eq!(reopened.networks.find("app").unwrap(), second);
        assert_eq!(reopened.networks.find(&second.id[..12]).unwrap(), second);
        assert!(reopened.networks.find("").is_err());
        reopened.networks.remove(&second.id).await.unwrap();
        assert_eq!(
            NetworkStore::open(dir.path().to_owned(), Default::default())
                .await
                .unwrap()
                .networks
                .list(),
            [first]
        );
    }

    #[tokio::test]
    async fn rejects_overlapping_ipv6_subnets() {
        let dir = tempfile::tempdir().unwrap();
        let networks = NetworkStore::open(dir.path().to_owned(), Default::default()).await.unwrap();
        for (subnet, is_valid) in [
            ("fd00:1::/64", true),
            ("fd00:1::/80", false),
            ("fd00::/16", false),
            ("fd00:2::/64", true),
        ] {
            let (name, subnet6) = (subnet.to_owned(), Some(subnet.parse().unwrap()));
            let options = NetworkOptions { name, subnet6, ..NetworkOptions::default() };
            assert_eq!(networks.create(options, &[]).await.is_ok(), is_valid, "{subnet}");
        }
    }

    #[tokio::test]
    async fn default_network_avoids_host_routes() {
        let dir = tempfile::tempdir().unwrap();
        let networks = NetworkStore::open(dir.path().to_owned(), Default::default()).await.unwrap();
        let options =
            NetworkOptions { name: DEFAULT_NETWORK_NAME.into(), ..NetworkOptions::default() };
        for (routes, expected) in [
            (&[][..], "172.17.0.0/16"),
            (&["172.17.5.0/24"], "172.18.0.0/16"),
            (&["172.16.0.0/12", "192.168.0.0/16"], "198.18.0.0/16"),
        ] {
            let routes: Vec<Ipv4Net> = routes.iter().map(|text| text.parse().unwrap()).collect();
            let network = networks.create_or_replace(options.clone(), &routes).await.unwrap();
            assert_eq!(network.subnet.to_string(), expected);
            assert_eq!(networks.networks.list(), [network]);
        }
    }
}
