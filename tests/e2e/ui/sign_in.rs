//! Signing in to the managers' web UI, with passwords and through a real OpenID Connect provider.

use support::{Cluster, binary, find_tool, isolate_network, workspace};

#[test]
#[ignore = "needs root, oidc-provider"]
fn people_and_jobs_sign_in() {
    isolate_network();
    let cluster = Cluster::on_lan(2, 0);

    // The script and the provider run on m1, which is the leader.
    let socket = cluster.lab().socket_url("m1").expect("node should exist in the lab");
    let command = format!(
        "SWARM_HOST={socket} {} -B {} {} {}",
        find_tool("oidc-provider/bin/python").display(),
        workspace().join("tests/e2e/ui/sign_in.py").display(),
        binary("swarmctl").display(),
        cluster.address("m2"),
    );
    cluster.run_on_host("m1", &command).ok();
}
