//! Runs replicas as child processes that are controlled through stdin.
#![expect(clippy::unwrap_used, reason = "benchmark code")]

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

/// Timeout for electing a leader and for accepting a write.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Replica process, killed and reaped on drop.
pub struct Member {
    process: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    pub id: u64,
}

impl Member {
    fn start(dir: &Path, id: u64, addr: &str) -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .args(["member", &id.to_string(), addr])
            .arg(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let stdin = process.stdin.take().unwrap();
        let stdout = BufReader::new(process.stdout.take().unwrap());
        let mut member = Self { process, stdin, stdout, id };
        assert_eq!(member.read_response(), "ready");
        member
    }

    /// Sends a command and returns the response.
    pub fn call(&mut self, command: &str) -> String {
        writeln!(self.stdin, "{command}").unwrap();
        self.read_response()
    }

    fn read_response(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).unwrap();
        assert!(!line.is_empty(), "member {} exited unexpectedly", self.id);
        line.trim_end().to_owned()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// All replica processes of a Raft group.
pub struct Group {
    dir: PathBuf,
    addrs: Vec<String>,
    members: Vec<Member>,
}

/// Returns loopback addresses with currently unused ports.
fn free_addrs(count: usize) -> Vec<String> {
    let bind = |_| std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let listeners: Vec<_> = (0..count).map(bind).collect();
    listeners.iter().map(|l| l.local_addr().unwrap().to_string()).collect()
}

impl Group {
    /// Starts a group of `count` members with the first member as the leader.
    pub fn start(dir: &Path, count: usize) -> Self {
        let addrs = free_addrs(count);
        let mut group = Self { dir: dir.to_owned(), addrs, members: Vec::new() };
        for id in 1..=count as u64 {
            group.start_member(id);
            if id == 1 {
                assert_eq!(group.members[0].call("bootstrap"), "ok");
                continue;
            }
            let addr = group.addrs[id as usize - 1].clone();
            assert_eq!(group.members[id as usize - 1].call("prepare"), "ok");
            assert_eq!(group.members[0].call(&format!("add {id} {addr}")), "ok");
        }
        group
    }

    pub fn leader(&mut self) -> &mut Member {
        let id = self.wait_for_leader();
        self.members.iter_mut().find(|member| member.id == id).unwrap()
    }

    /// Waits until all members report the same leader, and returns its ID.
    pub fn wait_for_leader(&mut self) -> u64 {
        let start = Instant::now();
        loop {
            let leaders: Vec<String> = self.members.iter_mut().map(|m| m.call("leader")).collect();
            if leaders.iter().all(|leader| *leader == leaders[0])
                && let Ok(id) = leaders[0].parse()
            {
                return id;
            }
            assert!(start.elapsed() < LEADER_TIMEOUT, "no leader: {leaders:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Kills a member without a graceful shutdown.
    pub fn kill(&mut self, id: u64) {
        self.members.retain(|member| member.id != id);
    }

    pub fn start_member(&mut self, id: u64) {
        let addr = &self.addrs[id as usize - 1];
        self.members.push(Member::start(&self.dir.join(format!("m{id}")), id, addr));
        self.members.sort_by_key(|member| member.id);
    }

    /// Kills the leader and returns the time until another member acknowledges a write.
    pub fn measure_failover(&mut self, leader: u64, round: u64) -> Duration {
        let index = self.members.iter().position(|member| member.id == leader).unwrap();
        let mut killed = self.members.remove(index);
        let start = Instant::now();
        killed.process.kill().unwrap();
        for attempt in 0.. {
            for member in &mut self.members {
                if member.call(&format!("write f{round}-{attempt}-{}", member.id)) == "ok" {
                    return start.elapsed();
                }
            }
            assert!(start.elapsed() < LEADER_TIMEOUT, "timed out waiting for a successful write");
            std::thread::sleep(Duration::from_millis(5));
        }
        unreachable!("the retry loop is unbounded")
    }
}
