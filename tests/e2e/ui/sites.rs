//! Routes that require sign-in, in a browser and with real identity providers.

use support::{Cluster, binary, find_on_path, find_tool, isolate_network, workspace};

/// Runs `sites.py` with the provider in the tool `provider`, which has the file `program`, and then
/// stops the only manager.
fn only_members_open_a_site(provider: &str, program: &str) {
    let program = find_tool(&format!("{provider}/{program}"));
    let tool_dir = program.ancestors().find(|dir| dir.ends_with(provider) && dir.is_dir());
    let tool_dir = tool_dir.expect("the program should be inside its tool");
    isolate_network();
    let cluster = Cluster::on_lan(1, 1);

    // The browser and the provider run on m1.
    let socket = cluster.lab().socket_url("m1").expect("node should exist in the lab");
    let command = format!(
        "SWARM_HOST={socket} {} -B {} {} {} {} {} {}",
        find_tool("browser/bin/python").display(),
        workspace().join("tests/e2e/ui/sites.py").display(),
        binary("swarmctl").display(),
        find_on_path("chromium-headless-shell").display(),
        tool_dir.display(),
        cluster.address("m1"),
        cluster.address("w1"),
    );
    let cookies = cluster.run_on_host("m1", &command).ok();

    cluster.lab().kill("m1").expect("node should be running");
    let status = |cookies: &str| {
        let curl = "curl -sk --noproxy '*' -o /dev/null -w '%{http_code}'";
        let route =
            format!("--connect-to ::{}: https://team.test/cgi-bin/env", cluster.address("w1"));
        cluster.run_on_host("w1", &format!("{curl} -b '{cookies}' {route}")).ok()
    };
    assert_eq!([status(&cookies), status("a=b")], ["200", "302"]);
}

#[test]
#[ignore = "needs root, browser, chromium, curl, node-oidc-provider"]
fn with_oidc_provider() {
    only_members_open_a_site("node-oidc-provider", "bin/node");
}

#[test]
#[ignore = "needs root, browser, chromium, curl, glewlwyd, openssl"]
fn with_glewlwyd() {
    only_members_open_a_site("glewlwyd", "usr/bin/glewlwyd");
}
