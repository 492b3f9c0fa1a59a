//! Tests for gateway links between sandboxes.

use super::harness::*;
use crate::gateway_link::Gateway;
use crate::kernel::netns::NetNs;
use crate::node::NodeNet;
use crate::table::Attachment;
use crate::{HostIds, SandboxConfig, UsernsConfig};

/// Creates a container with a user namespace, which restricts the available rules.
async fn create_private(node: &NodeNet, id: &str, net: u8) -> NetNs {
    let config = SandboxConfig {
        attachments: vec![Attachment::new(format!("net{net}"), address(net, 11))],
        userns: Some(UsernsConfig { host_ids: HostIds::High, group: None }),
        ..SandboxConfig::default()
    };
    NetNs::open(&node.ensure_sandbox(id, config).await.unwrap().netns).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn link_between_virtual_ips_needs_no_repair() {
    let cluster = TestCluster::new(1).await;
    let node = &cluster.hosts[0].net;
    cluster.apply(1, &[(0, 10), (0, 11)], |table| table.vips = vec![vip(1, 5, &[11])]).await;
    cluster.apply(2, &[(0, 11), (0, 12)], |table| table.vips = vec![vip(2, 5, &[12])]).await;
    let client = cluster.create_container(0, 1, 10, vec![]).await;
    let placeholder = create_private(node, "placeholder", 1).await;
    let gateway = create_private(node, "gateway", 2).await;
    let server = cluster.create_container(0, 2, 12, vec![]).await;
    serve_tcp(&server, 80, "a").await;
    serve_udp(&server, 53, "a").await;

    let mut gateway = Gateway::open(&gateway).await.unwrap();
    gateway.join("placeholder", &placeholder, address(2, 5), &[]).await.unwrap();
    assert_eq!(gateway.subnets().await.unwrap(), [cluster.table(2, 0, &[]).subnet]);
    assert!(node.repair().await.is_empty());

    assert_eq!(request_tcp(&client, (address(1, 5), 80)).await.unwrap(), "a 10.0.2.11");
    assert_eq!(request_udp(&client, (address(1, 5), 53)).await.unwrap(), "a 10.0.2.11");
}
