//! Docker commands that wait for a service. The CLI decides from the tasks when to return.

use support::Cluster;
use support::docker::DockerCli;

const STACK: &str = "services:
  migrate: {image: busybox, command: echo migrated, deploy: {mode: replicated-job}}
  web:
    image: busybox
    command: sleep 1000
    stop_grace_period: 0s
    deploy: {update_config: {monitor: 1s}}
";

/// Runs `docker LINE`, which must return and succeed. Returns its output.
fn wait_for(cli: &DockerCli, line: &str) -> String {
    cli.shell(&format!("timeout 120 docker {line} 2>&1")).ok()
}

#[test]
#[ignore = "needs root, docker"]
fn waiting_commands_return_in_each_service_mode() {
    let cluster = Cluster::with_busybox(1, 0);
    let cli = DockerCli::for_node(&cluster, "m1");
    let server = "--update-monitor 1s --rollback-monitor 1s --stop-grace-period 0s \
                  busybox sleep 1000";

    for (mode, args, expected) in [
        ("replicated", server, "converged"),
        ("global", server, "converged"),
        ("replicated-job", "--replicas 3 --max-concurrent 2 busybox true", "job complete"),
        ("global-job", "busybox true", "job complete"),
    ] {
        let create =
            format!("service create --no-resolve-image --name {mode} --mode {mode} {args}");
        let output = wait_for(&cli, &create);
        assert!(output.contains(expected), "{mode}: {output}");

        wait_for(&cli, &format!("service update --env-add A=b {mode}"));
        wait_for(&cli, &format!("service rollback {mode}"));
    }

    wait_for(&cli, "service scale replicated=2 replicated-job=2");
}

#[test]
#[ignore = "needs root, docker"]
fn stack_with_a_migration_job_is_deployed() {
    let cluster = Cluster::with_busybox(1, 0);
    let cli = DockerCli::for_node(&cluster, "m1");
    let deploy = "timeout 120 docker stack deploy --detach=false --resolve-image never -c - shop";

    for _ in 0..2 {
        let output = cli.shell(&format!("echo '{STACK}' | {deploy} 2>&1")).ok();
        assert!(output.contains("job complete"), "{output}");
    }

    assert!(wait_for(&cli, "service logs shop_migrate").contains("migrated"));
}
