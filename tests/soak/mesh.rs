//! Clients of the published port and the virtual IP of `web`, through every node. They never retry.

use std::time::Duration;

use support::get;

use crate::run::Run;
use crate::timeline::Kind;

/// Published port of `web`.
pub const WEB_PORT: u16 = 8080;
/// Host port of each node's `client` task, which forwards connections to the virtual IP of `web`.
const CLIENT_PORT: u16 = 8081;
/// Number of clients of each kind. A client waits for up to three seconds for a response.
pub const CLIENTS: usize = 3;
const INTERVAL: Duration = Duration::from_millis(300);

/// Creates the `client` service.
pub fn deploy(run: &Run) {
    let create = format!(
        "service create -d --name client --network net --mode global --stop-signal KILL \
         --restart-delay 1s -p mode=host,published={CLIENT_PORT},target=81 \
         busybox nc -ll -p 81 -e nc web 80"
    );
    run.ctl("m1", &create).unwrap();
}

/// Sends requests of this kind until the run ends.
pub fn send_requests(run: &Run, kind: Kind) {
    let port = if kind == Kind::Vip { CLIENT_PORT } else { WEB_PORT };
    let nodes = run.nodes();
    while run.pause(INTERVAL.mul_f64(rand::random_range(0.5..1.5))) {
        let node = run.pick(&nodes, kind);
        // The timeline has recorded a failure.
        let _ = run.request(kind, node, || get(&run.cluster.address(node), port));
    }
}

/// Checks that `node` serves both kinds of requests.
pub fn probe(run: &Run, node: &str) -> Result<(), String> {
    for port in [WEB_PORT, CLIENT_PORT] {
        get(&run.cluster.address(node), port)?;
    }
    Ok(())
}
