//! A floating address follows failures and drains, and stays put across daemon restarts.

use support::{Cluster, eventually, get};

const NODES: [&str; 3] = ["m1", "w1", "w2"];

fn holders(cluster: &Cluster, address: &str) -> Vec<&'static str> {
    let has_address = |node: &&str| {
        cluster.run_on_host(node, "ip -brief address").ok().contains(&format!(" {address}/"))
    };
    NODES.into_iter().filter(has_address).collect()
}

/// Waits until exactly one node has the address, is not `excluded` and serves the published port.
fn wait_for_holder(cluster: &Cluster, address: &str, excluded: &str) -> &'static str {
    eventually(&format!("one node other than {excluded:?} serves {address}"), || {
        match holders(cluster, address)[..] {
            [holder] if holder != excluded => get(address, 8080).map(|_| holder),
            ref others => Err(format!("{others:?}")),
        }
    })
}

#[test]
#[ignore = "needs root"]
fn address_moves_on_failure_and_drain() {
    let cluster = Cluster::on_lan(1, 2);
    let lab = cluster.lab();
    cluster.create_web("web", "--publish 8080:80 --constraint node.role==manager");
    cluster.shell("m1", "swarmctl node update --label-add swarm.floating-address=false m1").ok();

    let taken = format!("swarmctl cluster update --floating-address {}", cluster.address("w1"));
    assert!(cluster.shell("m1", &taken).failure().contains("is the address of node w1"));

    let address = lab.subnet().hosts().nth(199).unwrap().to_string();
    let foreign = "203.0.113.9";
    cluster
        .shell("m1", &format!("swarmctl cluster update --floating-address {address},{foreign}"))
        .ok();
    let first = wait_for_holder(&cluster, &address, "m1");
    eventually("doctor reports the address outside the subnet", || {
        let report = cluster.shell("m1", "swarmctl doctor").stdout;
        let expected = format!("{foreign}: no eligible node has an interface in its subnet");
        if report.contains(&expected) { Ok(()) } else { Err(report) }
    });

    cluster.shell("m1", &format!("swarmctl node update --availability drain {first}")).ok();
    let second = wait_for_holder(&cluster, &address, first);
    cluster.shell("m1", &format!("swarmctl node update --availability active {first}")).ok();

    // The holder stays isolated with its link up, so it cannot notice the failure.
    cluster.lab_command("fault", &["partition", second]).ok();
    eventually("the other worker takes over", || {
        let holders = holders(&cluster, &address);
        if holders.contains(&first) { Ok(()) } else { Err(format!("{holders:?}")) }
    });
    cluster.lab_command("heal", &[]).ok();
    let third = wait_for_holder(&cluster, &address, "m1");

    // The task keeps running while its node's daemon, the only manager, is down.
    lab.kill("m1").unwrap();
    lab.kill(third).unwrap();
    assert_eq!(holders(&cluster, &address), [third]);
    lab.start(third).unwrap();
    assert_eq!(wait_for_holder(&cluster, &address, "m1"), third);

    lab.start("m1").unwrap();
    eventually("the setting is removed", || {
        let outcome = cluster.shell("m1", "swarmctl cluster update --floating-address none");
        let holders = holders(&cluster, &address);
        if holders.is_empty() { Ok(()) } else { Err(format!("{holders:?} {outcome:?}")) }
    });
}
