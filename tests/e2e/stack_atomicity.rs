//! A deployment that is interrupted at any step leaves either the old or the new stack.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use support::{Cluster, eventually};
use tempfile::TempDir;

const SERVICE_COUNT: usize = 20;
const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
/// Interval at which the test checks whether the client has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Upper bound on the number of writes by the client during one deployment.
const MAX_STEPS: usize = 100;

/// Returns a Compose file in which every object depends on `generation`. Each generation also
/// replaces one service.
fn compose_file(generation: usize) -> String {
    let service = format!(
        "{{image: 'app:{generation}', configs: [conf], networks: [net{generation}], deploy: \
         {{replicas: 0}}}}"
    );
    let names = (1..SERVICE_COUNT).map(|n| format!("s{n}")).chain([format!("only{generation}")]);
    let services: String = names.map(|name| format!("  {name}: {service}\n")).collect();
    format!(
        "services:\n{services}networks: {{net{generation}: {{}}}}\nconfigs: {{conf: {{content: \
         '{generation}', labels: {{generation: '{generation}'}}}}}}\n"
    )
}

/// Forwards connections from `path` to `daemon`, and reports each write of a client after
/// forwarding it.
fn start_relay(path: &Path, daemon: PathBuf) -> Receiver<()> {
    let listener = UnixListener::bind(path).expect("failed to listen");
    let (sender, steps) = mpsc::sync_channel(0);
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut upstream = UnixStream::connect(&daemon).expect("failed to connect");
            let [mut from, mut to] =
                [&upstream, &client].map(|stream| stream.try_clone().expect("failed to clone"));
            thread::spawn(move || io::copy(&mut from, &mut to));
            let sender = sender.clone();
            thread::spawn(move || {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = client.read(&mut buffer) {
                    let _ = upstream.write_all(&buffer[..length]);
                    let _ = sender.send(());
                }
                upstream.shutdown(Shutdown::Both)
            });
        }
    });
    steps
}

/// Deploys through `node` and runs `fault` after the client's `step`-th write. Returns whether the
/// client reached that step, and whether it succeeded.
fn deploy_with_fault(
    cluster: &Cluster,
    node: &str,
    (generation, step): (usize, usize),
    fault: impl FnOnce(&mut Child),
) -> (bool, bool) {
    let dir = TempDir::new().expect("failed to create temp directory");
    std::fs::write(dir.path().join("c.yaml"), compose_file(generation)).expect("failed to write");
    let socket = dir.path().join("socket");
    let steps = start_relay(&socket, cluster.lab().socket_path(node).expect("node should exist"));
    let args = "stack deploy -d --prune --resolve-image never -c c.yaml shop";
    let mut command = cluster.ctl_command(node, &args.split(' ').collect::<Vec<_>>());
    command.env("SWARM_HOST", format!("unix://{}", socket.display())).current_dir(dir.path());
    let mut client = command.stdout(Stdio::null()).spawn().expect("failed to run swarmctl");
    let mut completed = 0;
    while completed < step && client.try_wait().expect("failed to poll swarmctl").is_none() {
        completed += usize::from(steps.recv_timeout(POLL_INTERVAL).is_ok());
    }
    if completed == step {
        fault(&mut client);
    }
    drop(steps);
    (completed == step, client.wait().expect("failed to wait for swarmctl").success())
}

/// Asserts that all objects and the latest revision belong to one generation, and that no object of
/// generation `attempted` exists unless it is that generation. Returns the generation.
fn deployed_generation(cluster: &Cluster, node: &str, attempted: usize) -> usize {
    // The request of a killed client may still be in flight, so read the services before and after
    // the other objects.
    let [services, networks, configs, stack, _] = eventually("the stack can be read", || {
        let services = "service ls --format {{.Name}}={{.Image}}";
        let lines = [
            services,
            "network ls --format {{.Name}}",
            "config ls --format {{.Labels}}",
            "stack inspect --format json shop",
            services,
        ];
        let outcomes = lines.map(|line| cluster.ctl(node, &line.split(' ').collect::<Vec<_>>()));
        let is_stable = outcomes[0].stdout == outcomes[4].stdout;
        match is_stable && outcomes.iter().all(|outcome| outcome.code == Some(0)) {
            true => Ok(outcomes.map(|outcome| outcome.stdout)),
            false => Err(format!("{outcomes:?}")),
        }
    });
    let (_, generation) = services.trim().rsplit_once(':').expect("services should have images");
    let generation: usize = generation.parse().expect("tag should be a number");
    let current = services.lines().filter(|line| line.ends_with(&format!("=app:{generation}")));
    assert_eq!([current.count(), services.lines().count()], [SERVICE_COUNT; 2], "{services}");
    assert!(services.contains(&format!("shop_only{generation}=")), "{services}");
    assert!(stack.contains(&format!("'app:{generation}'")), "{stack}");
    assert!(stack.contains("\"Modified\":false"), "{stack}");
    let has_network = networks.lines().any(|name| name == format!("shop_net{attempted}"));
    let has_config = configs.split([',', '\n']).any(|l| l == format!("generation={attempted}"));
    assert_eq!([has_network, has_config], [generation == attempted; 2], "{networks}\n{configs}");
    generation
}

#[test]
#[ignore = "needs root"]
fn killed_client_or_leader_leaves_old_or_new_stack() {
    let cluster = Cluster::new(3, 0);
    assert_eq!(deploy_with_fault(&cluster, "m1", (0, MAX_STEPS), |_| {}), (false, true));
    let (mut attempted, mut interrupted) = (0, 0);
    for kills_leader in [false, true] {
        for step in 1..MAX_STEPS {
            attempted += 1;
            let leader = eventually("there is a leader", || cluster.leader("m1"));
            let follower = MANAGERS.into_iter().find(|node| *node != leader).unwrap_or_default();
            let fault = |client: &mut Child| match kills_leader {
                true => cluster.lab().kill(&leader).expect("failed to kill the leader"),
                false => client.kill().expect("failed to kill swarmctl"),
            };
            let (is_reached, is_success) =
                deploy_with_fault(&cluster, follower, (attempted, step), fault);
            let is_new = deployed_generation(&cluster, follower, attempted) == attempted;
            assert!(is_new || !is_success, "an acknowledged deployment was lost at step {step}");
            interrupted += usize::from(!is_new);
            if !is_reached {
                assert!(is_success && step > 2, "the deployment had {step} steps");
                break;
            }
            if kills_leader {
                cluster.lab_command("start", &[&leader]).ok();
            }
        }
    }
    assert!(interrupted > 0, "no fault happened before the commit");
}
