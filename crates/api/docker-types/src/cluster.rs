//! JSON of the `/swarm` endpoints and of the cluster section of `GET /info`.

pub mod spec;

use swarm_api::{self as api, NodeAvailability};

use self::spec::ClusterSpec;
use crate::header::Header;
use crate::tls::{RootCas, TlsInfo};
use crate::wire::name::Name;
use crate::wire::value::Sensitive;
use crate::wire::{Mirror, objects};

objects! {
    /// A cluster without its join tokens, which is safe for any client.
    pub struct ClusterInfo {
        #[serde(flatten)]
        header: Header,
        spec: ClusterSpec,
        tls_info: TlsInfo as "TLSInfo",
        root_rotation_in_progress: bool,
        default_addr_pool: Vec<String>,
        subnet_size: u32,
        data_path_port: u32,
    }

    /// The response to `GET /swarm`.
    pub struct Swarm {
        #[serde(flatten)]
        info: ClusterInfo,
        join_tokens: JoinTokens,
    }

    /// The tokens with which nodes join the cluster.
    pub struct JoinTokens mirrors api::JoinTokens {
        worker: Sensitive,
        manager: Sensitive,
    }

    /// The body of `POST /swarm/init`.
    pub struct InitRequest {
        listen_addr: String,
        advertise_addr: String,
        data_path_addr: String,
        data_path_port: u32,
        default_addr_pool: Vec<String>,
        subnet_size: u32,
        availability: Name<NodeAvailability>,
        force_new_cluster: bool,
        spec: ClusterSpec,
        auto_lock_managers: bool,
    }

    /// The body of `POST /swarm/join`.
    pub struct JoinRequest {
        listen_addr: String,
        advertise_addr: String,
        data_path_addr: String,
        remote_addrs: Vec<String>,
        token: Sensitive as "JoinToken",
        availability: Name<NodeAvailability>,
    }

    /// The body of `POST /swarm/unlock` and the response to `GET /swarm/unlockkey`.
    pub struct UnlockKey {
        unlock_key: Sensitive,
    }
}

/// Converts a cluster without its join tokens.
pub fn info(cluster: &api::Cluster) -> ClusterInfo {
    let root = cluster.root_ca.as_ref();
    ClusterInfo {
        header: Header::new(&cluster.id, cluster.meta.as_ref()),
        spec: ClusterSpec::new(&cluster.spec.clone().unwrap_or_default()),
        tls_info: RootCas::new(root).cluster_tls_info(),
        root_rotation_in_progress: root.is_some_and(|root| root.rotation.is_some()),
        default_addr_pool: cluster.default_addr_pool.clone(),
        subnet_size: cluster.subnet_size,
        data_path_port: cluster.data_path_port,
    }
}

/// Converts a cluster, including its join tokens.
pub fn swarm(cluster: &api::Cluster) -> Swarm {
    let tokens = cluster.root_ca.as_ref().and_then(|root| root.join_tokens.as_ref());
    Swarm { info: info(cluster), join_tokens: tokens.map(JoinTokens::from_api).unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn info_omits_join_tokens() {
        let tokens = api::JoinTokens { worker: "SWMTKN-w".into(), manager: "SWMTKN-m".into() };
        let root = api::RootCa { join_tokens: Some(tokens), ..Default::default() };
        let cluster = api::Cluster { root_ca: Some(root), ..Default::default() };
        assert_eq!(json!(swarm(&cluster))["JoinTokens"]["Worker"], "SWMTKN-w");
        assert!(!json!(info(&cluster)).to_string().contains("SWMTKN"));
    }
}
