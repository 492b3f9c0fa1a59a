//! Serves the web UI for a simulated cluster: `cargo run -p swarm-web-ui --example demo -- 3 40 8`.
//! The arguments are the numbers of nodes, tasks and services. The cluster changes every few
//! seconds, unless the last argument is `still`.
#![allow(clippy::expect_used, reason = "the example may panic on errors")]

mod fake_cluster;
mod fake_daemon;

use std::sync::Arc;
use std::time::Duration;

use swarm_client::{Client, Connection};
use swarm_stack_source::Converter;
use swarm_web_ui::{BusyFlag, Deployer, Server, ServerConfig, User};
use tokio::net::TcpListener;

use fake_cluster::FakeCluster;

const PORT: u16 = 8999;
const STEP_INTERVAL: Duration = Duration::from_secs(2);

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let is_static = args.last().is_some_and(|arg| arg == "still");
    let numbers = &args[..args.len() - usize::from(is_static)];
    let number = |index: usize, default: usize| {
        numbers.get(index).map_or(default, |arg| arg.parse().expect("argument should be a number"))
    };
    let tasks = number(1, 24);
    let cluster = FakeCluster::new(number(0, 3), tasks, number(2, (tasks / 5).max(5)));
    let daemon = cluster.clone();
    let connection =
        Connection::new(Arc::new(move || Client::in_process(fake_daemon::service(daemon.clone()))));
    let allowed_hosts = vec![format!("127.0.0.1:{PORT}"), format!("localhost:{PORT}")];
    let server = Server::new(ServerConfig {
        connection: connection.clone(),
        allowed_hosts,
        deployer: Deployer::new(Converter::new("swarmctl".into(), &["stack", "convert"])),
        authenticator: None,
    });
    let listener = TcpListener::bind(("127.0.0.1", PORT)).await.expect("failed to bind port");
    let path = server.login_path(User::new("ann".into(), connection));
    println!("http://127.0.0.1:{PORT}{path}");
    if !is_static {
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(STEP_INTERVAL).await;
                cluster.step();
            }
        });
    }
    while let Ok((stream, addr)) = listener.accept().await {
        let server = server.clone();
        tokio::spawn(async move {
            server.serve_connection(stream, Some(addr), BusyFlag::default()).await
        });
    }
}
