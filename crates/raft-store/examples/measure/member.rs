//! Replica process that executes one command per line of stdin.
#![expect(clippy::unwrap_used, reason = "benchmark code")]

use std::io::{BufRead, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use swarm_api::Task;
use swarm_api::id::{Id, IdBuf};
use swarm_api::time::UnixTime;
use swarm_raft_store::{Member, Replica, ReplicaConfig};

use crate::load;
use crate::tcp::{self, TcpTransport};

struct MemberProcess {
    replica: Replica,
    id: u64,
    started: Instant,
}

/// Runs a replica. `args` is `ID ADDRESS DIR`.
#[tokio::main]
pub async fn run(args: &[String]) {
    let [id, addr, dir] = <&[String; 3]>::try_from(args).unwrap();
    let id: u64 = id.parse().unwrap();
    let started = Instant::now();
    let config =
        ReplicaConfig::new(Path::new(dir), Id::new(&format!("m{id}")), addr.clone(), [7; 32]);
    let replica = Replica::open(config, Arc::new(TcpTransport::default())).await.unwrap();
    let listener = tokio::net::TcpListener::bind(addr).await.unwrap();
    tokio::spawn(tcp::serve(listener, replica.clone()));
    let (command_tx, mut commands) = tokio::sync::mpsc::channel(1);
    std::thread::spawn(move || {
        let stdin_lines = std::io::stdin().lock().lines().map_while(Result::ok);
        stdin_lines
            .take_while(|line| command_tx.blocking_send(line.clone()).is_ok())
            .for_each(drop);
    });
    let process = MemberProcess { replica, id, started };
    respond("ready");
    while let Some(line) = commands.recv().await {
        respond(&process.execute(&line.split(' ').collect::<Vec<_>>()).await);
    }
}

fn respond(line: &str) {
    println!("{line}");
    std::io::stdout().flush().unwrap();
}

fn format_result<E: std::fmt::Display>(result: Result<(), E>) -> String {
    result.map_or_else(|error| format!("error: {error}"), |()| "ok".to_owned())
}

impl MemberProcess {
    async fn execute(&self, args: &[&str]) -> String {
        let number = |index: usize| args[index].parse::<usize>().unwrap();
        let store = self.replica.store();
        match args[0] {
            "bootstrap" => format_result(self.replica.bootstrap(self.id).await),
            "prepare" => format_result(self.replica.prepare_join(self.id).await),
            "add" => {
                let node_id = IdBuf::new(format!("m{}", args[1]));
                let raft_id = args[1].parse().unwrap();
                let member = Member { raft_id, node_id, addr: args[2].to_owned() };
                format_result(self.replica.add_member(member).await)
            }
            "leader" => {
                let leader = self.replica.watch_leadership().borrow().leader.clone();
                leader.map_or_else(|| "none".to_owned(), |l| l.raft_id.to_string())
            }
            "load" => {
                let duration = Duration::from_millis(args[2].parse().unwrap());
                load::run_clients(&store, number(1), duration).await
            }
            "fill" => load::fill(&store, number(1), number(2)).await,
            "write" => {
                let new = load::task(args[1].to_owned(), 1);
                format_result(
                    store.transact(UnixTime::from_nanos(1), |tx| tx.create(new.clone())).await,
                )
            }
            "opened" => self.measure_startup().await,
            command => format!("error: unknown command {command}"),
        }
    }

    /// Returns the seconds from process start until all acknowledged writes are applied, and the
    /// task count.
    async fn measure_startup(&self) -> String {
        let mut leadership = self.replica.watch_leadership();
        leadership.wait_for(|l| l.is_leader).await.unwrap();
        self.replica.read_barrier().await.unwrap();
        let (elapsed, count) =
            (self.started.elapsed(), self.replica.store().view().count::<Task>());
        format!("{} {count}", elapsed.as_secs_f64())
    }
}
