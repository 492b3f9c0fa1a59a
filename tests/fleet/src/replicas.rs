//! Three replicas connected over loopback TCP: the leader in this process and the followers in
//! child processes.
#![expect(clippy::unwrap_used, reason = "benchmark code")]

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use swarm_api::id::{Id, IdBuf};
use swarm_raft_store::{Member, Replica, ReplicaConfig};
use tokio::net::TcpListener;

use crate::tcp::{self, TcpTransport};

/// Follower process, killed and reaped on drop. It also exits if the leader process is killed.
pub struct Follower(Child);

impl Follower {
    pub fn pid(&self) -> u32 {
        self.0.id()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub fn manager_name(id: u64) -> String {
    format!("manager{id}")
}

/// Starts the leader and its followers.
pub async fn start(dir: &Path) -> (Replica, Vec<Follower>) {
    let leader = open(1, &free_addr(), dir).await;
    leader.bootstrap(1).await.unwrap();
    leader.watch_leadership().wait_for(|l| l.is_leader).await.unwrap();

    let mut followers = Vec::new();
    for id in 2..=3 {
        let addr = free_addr();
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["follower", &id.to_string(), &addr])
            .arg(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();

        let mut ready = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut ready).unwrap();
        // The guard comes first, so that a failed assertion kills the child.
        followers.push(Follower(child));
        assert_eq!(ready.trim_end(), "ready");
        leader
            .add_member(Member { raft_id: id, node_id: IdBuf::new(manager_name(id)), addr })
            .await
            .unwrap();
    }
    (leader, followers)
}

/// Runs a follower until the leader process exits.
pub async fn run_follower(id: &str, addr: &str, dir: &Path) {
    let id = id.parse().unwrap();
    let replica = open(id, addr, dir).await;
    replica.prepare_join(id).await.unwrap();
    println!("ready");
    // The parent never writes to stdin, so this blocks until the pipe closes.
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()))
        .await
        .unwrap()
        .unwrap();
}

async fn open(id: u64, addr: &str, dir: &Path) -> Replica {
    let config =
        ReplicaConfig::new(dir.join(manager_name(id)), Id::new(&manager_name(id)), addr, [7; 32]);
    let replica = Replica::open(config, Arc::new(TcpTransport::default())).await.unwrap();
    let listener = TcpListener::bind(addr).await.unwrap();
    tokio::spawn(tcp::serve(listener, replica.clone()));
    replica
}

/// Returns a loopback address with a currently unused port.
fn free_addr() -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}
