//! Forces a race that the random faults rarely produce: a task stops while a node still selects it.

use std::io::{self, Read};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use support::{Cluster, eventually};

/// With this many, some client nearly always has a request to each task.
const CLIENTS: usize = 6;
/// Ends the clients if the test fails before it stops them.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(120);

/// Why the task stops without the worker's confirmation.
enum Worker {
    TimesOut,
    IsMarkedDown,
}

#[test]
#[ignore = "needs root"]
fn requests_survive_an_exit_at_the_stop_signal() {
    stop_task_while_worker_hangs(Worker::TimesOut, "--stop-signal KILL", "1");
}

#[test]
#[ignore = "needs root"]
fn requests_survive_a_kill_after_the_grace_period() {
    let stop_flags = "--stop-signal WINCH --stop-grace-period 10s";
    stop_task_while_worker_hangs(Worker::IsMarkedDown, stop_flags, "0.2");
}

fn stop_task_while_worker_hangs(worker: Worker, stop_flags: &str, response_secs: &str) {
    let cluster = Cluster::with_busybox(1, 1);
    if matches!(worker, Worker::TimesOut) {
        cluster.ctl("m1", &["cluster", "update", "--dispatcher-heartbeat", "30s"]).ok();
    }
    cluster.ctl("m1", &["network", "create", "net"]).ok();
    cluster.create_idle("client", "--network net --mode global --constraint node.role==worker");
    let create = format!(
        "swarmctl service create -q --name slow --network net --replicas 2 \
         --constraint node.role==manager {stop_flags} \
         busybox nc -ll -p 80 -e sh -c 'sleep {response_secs}; echo ok'"
    );
    cluster.shell("m1", &create).ok();

    let client = cluster.wait_container("client", "w1");
    eventually("the worker knows both tasks", || match client.resolve("tasks.slow") {
        Ok(tasks) if tasks.len() == 2 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let vip = client.resolve("slow").unwrap().pop_first().unwrap();
    let server = SocketAddr::new(vip.parse().unwrap(), 80);

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..CLIENTS {
            scope.spawn(|| client.in_netns(|| send_requests(server, &stop)).unwrap());
        }

        cluster.lab_command("fault", &["hang", "w1", "swarmd"]).ok();
        cluster.ctl("m1", &["service", "scale", "--detach", "slow=1"]).ok();
        eventually("a task has exited", || {
            let running = cluster.ctl("m1", &["ps", "--quiet"]).ok();
            if running.lines().count() == 1 { Ok(()) } else { Err(running) }
        });

        cluster.lab_command("heal", &[]).ok();
        stop.store(true, Ordering::Relaxed);
    });
}

fn send_requests(server: SocketAddr, stop: &AtomicBool) -> io::Result<()> {
    let start = Instant::now();
    while !stop.load(Ordering::Relaxed) && start.elapsed() < CLIENT_TIMEOUT {
        let mut stream = TcpStream::connect_timeout(&server, CLIENT_TIMEOUT)?;
        stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;

        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        assert_eq!(response, "ok\n");
    }
    Ok(())
}
