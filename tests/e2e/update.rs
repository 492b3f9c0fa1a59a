//! Rolling updates: order, delay and failure handling.

use support::{Cluster, eventually};

/// Arguments for a task that appends its start and stop, with the version `$V`, to a journal file
/// on a volume shared by all tasks.
const JOURNAL_TASK_ARGS: &str = "\
    --mount source=journal,target=/j,volume-label=swarm.sharing=all busybox sh -c \
    'echo start $V >>/j/log; trap \"echo stop $V >>/j/log; exit 0\" TERM; \
     while :; do sleep 0.05; done'";

/// Reads the journal through any running container.
fn read_journal(cluster: &Cluster) -> Vec<String> {
    let output = eventually("a container returns the journal", || {
        let all = cluster.service_containers("web");
        let mut outcomes = all.iter().map(|container| container.run("cat /j/log"));
        outcomes.find(|output| output.code == Some(0)).ok_or(format!("{all:?}"))
    });
    output.ok().lines().map(str::to_owned).collect()
}

fn create_journal_service(cluster: &Cluster, flags: &str) {
    let line = format!(
        "swarmctl service create -d --name web --env V=old --update-monitor 10ms \
         --rollback-monitor 10ms {flags} {JOURNAL_TASK_ARGS}"
    );
    cluster.shell("m1", &line).ok();
}

/// Update that causes every new task to fail.
const FAILING_UPDATE: &str = "swarmctl service update --args 'sh -c \"exit 1\"' web";

#[test]
#[ignore = "needs root"]
fn stop_first_stops_old_task_before_starting_new() {
    let cluster = Cluster::with_busybox(1, 0);
    create_journal_service(&cluster, "--update-order stop-first");
    cluster.wait_running("m1", "web", 1);
    cluster.shell("m1", "swarmctl service update --env-add V=new web").ok();
    assert_eq!(read_journal(&cluster), ["start old", "stop old", "start new"]);
}

#[test]
#[ignore = "needs root"]
fn start_first_starts_new_task_before_stopping_old() {
    let cluster = Cluster::with_busybox(1, 0);
    create_journal_service(&cluster, "--update-order start-first");
    cluster.wait_running("m1", "web", 1);
    cluster.shell("m1", "swarmctl service update --env-add V=new web").ok();
    let log = eventually("the old task has stopped", || {
        let log = read_journal(&cluster);
        if log.len() == 3 { Ok(log) } else { Err(format!("{log:?}")) }
    });
    assert_eq!(log, ["start old", "start new", "stop old"]);
}

#[test]
#[ignore = "needs root"]
fn update_respects_parallelism() {
    let cluster = Cluster::with_busybox(1, 0);
    create_journal_service(
        &cluster,
        "--replicas 6 --update-parallelism 2 --update-order stop-first",
    );
    cluster.wait_running("m1", "web", 6);
    cluster.shell("m1", "swarmctl service update --env-add V=new web").ok();
    let log = read_journal(&cluster);
    let (mut running, mut min_running) = (6, 6);
    for line in log.iter().skip_while(|line| !line.starts_with("stop")) {
        running += if line.starts_with("start") { 1 } else { -1 };
        min_running = min_running.min(running);
    }
    assert_eq!(running, 6, "{log:?}");
    assert_eq!(min_running, 4, "expected exactly two tasks to update concurrently: {log:?}");
}

#[test]
#[ignore = "needs root"]
fn failed_update_pauses_and_keeps_remaining_tasks() {
    let cluster = Cluster::with_busybox(1, 0);
    create_journal_service(&cluster, "--replicas 4 --update-failure-action pause");
    cluster.wait_running("m1", "web", 4);
    // The update proceeds to the next slot once a new task has started and the delay has elapsed.
    // Use a long delay, so that the failure pauses the update first.
    let flags = "update --update-monitor 5s --update-delay 5s ";
    let failed = cluster.shell("m1", &FAILING_UPDATE.replace("update ", flags));
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("service update paused"), "{failed:?}");
    assert!(failed.stderr.contains("task: non-zero exit (1)"), "{failed:?}");
    assert_eq!(cluster.running_tasks("m1", "web").len(), 3);
    let state = "swarmctl service inspect --format '{{.UpdateStatus.State}}' web";
    assert_eq!(cluster.shell("m1", state).ok(), "paused");
    // A paused update does not block a corrective one.
    cluster.shell("m1", "swarmctl service rollback web").ok();
    assert_eq!(cluster.running_tasks("m1", "web").len(), 4);
    assert!(read_journal(&cluster).iter().all(|line| line.ends_with("old")));
}

#[test]
#[ignore = "needs root"]
fn failed_update_rolls_back_when_configured() {
    let cluster = Cluster::with_busybox(1, 0);
    create_journal_service(&cluster, "--replicas 3 --update-failure-action rollback");
    cluster.wait_running("m1", "web", 3);
    let failed =
        cluster.shell("m1", &FAILING_UPDATE.replace("update ", "update --update-monitor 5s "));
    assert_eq!(failed.code, Some(1), "{failed:?}");
    let expected = "service rolled back: update rolled back due to failure";
    assert!(failed.stderr.contains(expected), "{failed:?}");
    cluster.wait_running("m1", "web", 3);
    let state = "swarmctl service inspect --format '{{.UpdateStatus.State}}' web";
    assert_eq!(cluster.shell("m1", state).ok(), "rollback_completed");
    let args = "swarmctl service inspect --format '{{json .Spec.TaskTemplate.ContainerSpec.Args}}'";
    let args = cluster.shell("m1", &format!("{args} web")).ok();
    assert!(!args.contains("exit 1"), "{args}");
}

#[test]
#[ignore = "needs root"]
fn failed_update_continues_when_configured() {
    let cluster = Cluster::with_busybox(1, 0);
    create_journal_service(
        &cluster,
        "--replicas 2 --update-failure-action continue --restart-delay 10ms",
    );
    cluster.wait_running("m1", "web", 2);
    // The first task in each slot fails. The volume records the slots that have already failed.
    let flaky = "swarmctl service update --update-monitor 500ms --env-add V=new --args \
        'sh -c \"mkdir /j/$(hostname | cut -c1) && exit 1; exec sleep 1000\"' \
        --hostname '{{.Task.Slot}}' --stop-signal KILL web";
    cluster.shell("m1", flaky).ok();
    assert_eq!(cluster.running_tasks("m1", "web").len(), 2);
    let tasks = cluster.tasks("m1", "web");
    let failed = tasks.iter().filter(|t| t.error == "task: non-zero exit (1)").count();
    assert_eq!(failed, 2, "{tasks:#?}");
}

#[test]
#[ignore = "needs root"]
fn invalid_image_or_command_keeps_old_task_running() {
    let cluster = Cluster::with_busybox(1, 0);
    let port = "--publish mode=host,published=8066,target=80";
    create_journal_service(&cluster, port);
    cluster.wait_running("m1", "web", 1);
    let before = cluster.service_containers("web")[0].task.clone();
    for invalid_flag in [
        "--image nosuch/app:2",
        "--args nosuchcommand",
        "--mount-add type=bind,source=/no/such,target=/x",
    ] {
        let failed = cluster.shell("m1", &format!("swarmctl service update {invalid_flag} web"));
        assert_eq!(failed.code, Some(1), "{invalid_flag}: {failed:?}");
        assert!(failed.stderr.contains("service update paused"), "{invalid_flag}: {failed:?}");
        let running = cluster.running_tasks("m1", "web");
        assert_eq!(running.len(), 1, "{invalid_flag}: {running:?}");
        assert!(
            cluster.service_containers("web").iter().any(|c| c.task == before),
            "{invalid_flag}"
        );
        cluster.shell("m1", "swarmctl service rollback web").ok();
    }
    // The new task binds the port after the old task has stopped.
    cluster.shell("m1", "swarmctl service update --env-add V=new web").ok();
    assert_eq!(read_journal(&cluster), ["start old", "stop old", "start new"]);
}

#[test]
#[ignore = "needs root"]
fn create_fails_when_service_cannot_converge() {
    let cluster = Cluster::with_busybox(1, 0);
    let failing = "swarmctl service create --name bad --restart-delay 10ms busybox false";
    let failed = cluster.shell("m1", failing);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("non-zero exit (1) (3 times"), "{failed:?}");
    let pending = "swarmctl service create --name far --constraint node.labels.x==y --timeout 1s \
        busybox sleep 1000";
    let failed = cluster.shell("m1", pending);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("failed to converge within 1s"), "{failed:?}");
    let global = "swarmctl service create --name agent --mode global --restart-delay 10ms \
        --mount type=bind,source=/no/such,target=/x busybox sleep 1000";
    let failed = cluster.shell("m1", global);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("/no/such"), "{failed:?}");
    let list = "swarmctl service ls --filter name=agent --format '{{.Replicas}}'";
    assert_eq!(cluster.shell("m1", list).ok(), "0/1");
}
