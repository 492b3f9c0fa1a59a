//! Rolling updates with real containers: their order, and what a user sees when they fail. The
//! orchestrator's tests cover the combinations of parallelism, delays and failure actions.

use support::{Cluster, cases, eventually};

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
fn updates_replace_tasks_in_order() {
    cases!(
        Cluster::with_busybox(1, 0),
        before_each = remove_journal_service,
        [
            stop_first_stops_old_task_before_starting_new,
            start_first_starts_new_task_before_stopping_old,
            invalid_image_or_command_keeps_old_task_running,
        ]
    );
}

#[test]
#[ignore = "needs root"]
fn failed_updates_are_reported() {
    cases!(
        Cluster::with_busybox(1, 0),
        before_each = remove_journal_service,
        [
            failed_update_pauses_and_keeps_remaining_tasks,
            failed_update_rolls_back_when_configured,
            create_fails_when_service_cannot_converge,
        ]
    );
}

fn remove_journal_service(cluster: &Cluster) {
    cluster.shell("m1", "swarmctl service ls -q | xargs -r swarmctl service rm").ok();

    eventually("the journal is removed", || {
        let removal = cluster.shell("m1", "swarmctl volume ls -q | xargs -r swarmctl volume rm");
        if removal.code == Some(0) { Ok(()) } else { Err(removal.stderr) }
    });
}

fn stop_first_stops_old_task_before_starting_new(cluster: &Cluster) {
    create_journal_service(cluster, "--update-order stop-first");
    cluster.wait_running("m1", "web", 1);
    cluster.shell("m1", "swarmctl service update --env-add V=new web").ok();
    assert_eq!(read_journal(cluster), ["start old", "stop old", "start new"]);
}

fn start_first_starts_new_task_before_stopping_old(cluster: &Cluster) {
    create_journal_service(cluster, "--update-order start-first");
    cluster.wait_running("m1", "web", 1);
    cluster.shell("m1", "swarmctl service update --env-add V=new web").ok();
    let log = eventually("the old task has stopped", || {
        let log = read_journal(cluster);
        if log.len() == 3 { Ok(log) } else { Err(format!("{log:?}")) }
    });
    assert_eq!(log, ["start old", "start new", "stop old"]);
}

fn failed_update_pauses_and_keeps_remaining_tasks(cluster: &Cluster) {
    create_journal_service(cluster, "--replicas 4 --update-failure-action pause");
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
    assert!(read_journal(cluster).iter().all(|line| line.ends_with("old")));
}

fn failed_update_rolls_back_when_configured(cluster: &Cluster) {
    create_journal_service(cluster, "--replicas 3 --update-failure-action rollback");
    cluster.wait_running("m1", "web", 3);
    let failed =
        cluster.shell("m1", &FAILING_UPDATE.replace("update ", "update --update-monitor 5s "));
    assert_eq!(failed.code, Some(1), "{failed:?}");
    // The rollback can start before the client has seen the task's exit code.
    assert!(failed.stderr.contains(" rolled back"), "{failed:?}");
    cluster.wait_running("m1", "web", 3);
    let state = "swarmctl service inspect --format '{{.UpdateStatus.State}}' web";
    assert_eq!(cluster.shell("m1", state).ok(), "rollback_completed");
    let args = "swarmctl service inspect --format '{{json .Spec.TaskTemplate.ContainerSpec.Args}}'";
    let args = cluster.shell("m1", &format!("{args} web")).ok();
    assert!(!args.contains("exit 1"), "{args}");
}

fn invalid_image_or_command_keeps_old_task_running(cluster: &Cluster) {
    let port =
        "--publish mode=host,published=8066,target=80 --container-label swarm.ready-ports=none";
    create_journal_service(cluster, port);
    cluster.wait_running("m1", "web", 1);
    let before = cluster.service_containers("web")[0].task.clone();
    for invalid_flag in [
        "--image nosuch/app:2",
        "--args nosuchcommand",
        "--mount-add type=bind,source=/no/such,target=/x",
    ] {
        let failed = cluster.shell("m1", &format!("swarmctl service update {invalid_flag} web"));
        assert_eq!(failed.code, Some(1), "{invalid_flag}: {failed:?}");
        assert!(failed.stderr.contains("update paused"), "{invalid_flag}: {failed:?}");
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
    assert_eq!(read_journal(cluster), ["start old", "stop old", "start new"]);
}

fn create_fails_when_service_cannot_converge(cluster: &Cluster) {
    let failing = "swarmctl service create --name bad --restart-delay 500ms busybox false";
    let failed = cluster.shell("m1", failing);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("non-zero exit (1) (3 times"), "{failed:?}");
    let pending = "swarmctl service create --name far --constraint node.labels.x==y --timeout 1s \
        busybox sleep 1000";
    let failed = cluster.shell("m1", pending);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("failed to converge within 1s"), "{failed:?}");
    let global = "swarmctl service create --name agent --mode global --restart-delay 500ms \
        --mount type=bind,source=/no/such,target=/x busybox sleep 1000";
    let failed = cluster.shell("m1", global);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("/no/such"), "{failed:?}");
    let list = "swarmctl service ls --filter name=agent --format '{{.Replicas}}'";
    assert_eq!(cluster.shell("m1", list).ok(), "0/1");
}
