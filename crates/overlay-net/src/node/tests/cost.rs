//! Checks that a small update to a large network causes few kernel changes. Timings are printed but
//! not asserted.

use std::time::Instant;

use super::harness::*;
use crate::table::{Attachment, Balance, RemoteEndpoint, Vip};

const SERVICE_COUNT: u16 = 1000;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn adding_endpoint_to_large_network_is_incremental() {
    let cluster = TestCluster::new(2).await;
    let net = &cluster.hosts[0].net;
    let mut table = cluster.table(1, 0, &[]);
    table.subnet = "10.0.0.0/16".parse().unwrap();
    let nth_address =
        |n: u16| std::net::Ipv4Addr::new(10, 0, 100 + (n / 250) as u8, (n % 250) as u8);
    let node_address = node_address(1, 1);
    for n in 0..SERVICE_COUNT {
        let backends: Vec<_> = (0..3).map(|b| nth_address(SERVICE_COUNT + n * 3 + b)).collect();
        let remote = |address: &_| RemoteEndpoint { address: *address, node_address };
        table.endpoints.extend(backends.iter().map(remote));
        table.vips.push(Vip { address: nth_address(n), backends, balance: Balance::default() });
    }
    let start = Instant::now();
    net.apply(table.clone()).await.unwrap();
    println!("first apply: {:?}", start.elapsed());
    for n in 0..5 {
        let address = nth_address(SERVICE_COUNT * 4 + n);
        table.endpoints.push(RemoteEndpoint { address, node_address });
        table.vips[7].backends.push(address);
        let start = Instant::now();
        let applied = net.apply(table.clone()).await.unwrap();
        println!("add one endpoint: {:?}", start.elapsed());
        assert_eq!(applied.change_count, 2);
    }
    let start = Instant::now();
    assert_eq!(net.apply(table).await.unwrap().change_count, 0);
    println!("no-op apply: {:?}", start.elapsed());
    cluster.apply(2, &[], |_| {}).await;
    for last in 10..30 {
        let attachment = Attachment::new("net2", address(2, last));
        let start = Instant::now();
        net.create_sandbox(&format!("c{last}"), vec![attachment], vec![]).await.unwrap();
        println!("sandbox: {:?}", start.elapsed());
    }
}
