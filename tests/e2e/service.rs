//! Service create, inspect, update and remove, and the errors reported for tasks that do not run.

use support::{Cluster, cases, eventually};

/// Script that prints the memory and PID limits of a container's cgroup.
const LIMITS_SCRIPT: &str = "cd /sys/fs/cgroup; cat memory/memory.limit_in_bytes pids/pids.max \
                      2>/dev/null || cat memory.max pids.max";

#[test]
#[ignore = "needs root"]
fn services_run_on_two_nodes() {
    cases!(
        Cluster::with_busybox(1, 1),
        before_each = Cluster::clear,
        [
            create_reports_progress_until_converged,
            scale_and_remove_clean_up_containers,
            unschedulable_task_reports_reason,
        ]
    );
}

fn create_reports_progress_until_converged(cluster: &Cluster) {
    let line = "swarmctl service create --update-monitor 500ms --name web --replicas 3 \
                --stop-signal KILL busybox sleep 1000";
    let output = cluster.shell("m1", line).ok();
    assert_eq!(cluster.running_tasks("m1", "web").len(), 3);
    let id = output.lines().next().unwrap().to_owned();
    assert!(output.contains("overall progress: 3 out of 3 tasks"), "{output}");
    assert!(output.ends_with(&format!("verify: Service {id} converged")), "{output}");
    let output = cluster.shell("m1", "swarmctl service ls").ok();
    let row: Vec<&str> = output.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(row, [&id[..12], "web", "replicated", "3/3", "busybox:latest"]);
    let quiet =
        "swarmctl service create -q --update-monitor 1ms --name silent --replicas 0 busybox";
    assert_eq!(cluster.shell("m1", quiet).ok().lines().count(), 1);
}

#[test]
#[ignore = "needs root"]
fn services_run_on_one_node() {
    cases!(
        Cluster::with_busybox(1, 0),
        before_each = Cluster::clear,
        [
            container_matches_service_spec,
            update_replaces_tasks_and_rollback_restores_spec,
            concurrent_updates_all_succeed,
            follows_logs_until_reader_disconnects,
            missing_image_rejects_task_and_delays_retries,
            create_reports_permanent_task_failure,
            exited_task_follows_restart_policy,
        ]
    );
}

fn container_matches_service_spec(cluster: &Cluster) {
    let flags = "--env COLOUR=blue --env 'TASK={{.Task.Name}}' --workdir /tmp --user 65534:65534 \
                 --hostname 'h-{{.Task.Slot}}' --limit-memory 32M --limit-pids 50 --limit-cpu 0.5 \
                 --mount type=volume,source=data,target=/data --mount type=tmpfs,target=/scratch \
                 --mount type=bind,source=/etc/hostname,target=/etc/node,readonly \
                 --host db:10.9.9.9 --label tier=front --container-label kind=test";
    cluster.create_idle("it", flags);
    cluster.wait_running("m1", "it", 1);
    let container = cluster.wait_container("it", "m1");
    let environment = "tr '\\0' '\\n' </proc/1/environ; tr '\\0' ' ' </proc/1/cmdline";
    let environment = container.run(environment).ok();
    assert!(environment.contains("COLOUR=blue"), "{environment}");
    assert!(environment.contains(&format!("TASK={}", container.task)), "{environment}");
    assert!(environment.ends_with("sleep 1000"), "{environment}");
    let output = container.run("pwd; stat -c %u:%g /proc/1; hostname; cat /etc/node").ok();
    assert_eq!(output, "/tmp\n65534:65534\nh-1\nm1");
    assert_eq!(container.run(LIMITS_SCRIPT).ok(), format!("{}\n50", 32 << 20));
    let mounts = container.run("cat /proc/mounts").ok();
    assert!(mounts.contains("tmpfs /scratch tmpfs"), "{mounts}");
    assert!(mounts.contains(" /data "), "{mounts}");
    assert!(container.run("cat /etc/hosts").ok().contains("10.9.9.9\tdb"));
    let format = "{{.Spec.Labels.tier}} {{.Spec.TaskTemplate.ContainerSpec.Labels.kind}}";
    let line = format!("swarmctl service inspect --format '{format}' it");
    assert_eq!(cluster.shell("m1", &line).ok(), "front test");
    assert_eq!(cluster.shell("m1", "swarmctl volume ls -q").ok(), "data");
}

#[test]
#[ignore = "needs root"]
fn global_service_runs_on_all_matching_nodes() {
    let cluster = Cluster::with_busybox(1, 2);
    cluster.create_idle("all", "--mode global");
    cluster.create_idle("some", "--mode global --constraint node.role==worker");
    cluster.create_idle("labelled", "--mode global --constraint node.labels.disk==ssd");
    cluster.wait_running("m1", "all", 3);
    cluster.wait_running("m1", "some", 2);
    assert_eq!(cluster.task_hosts("m1", "some"), ["w1", "w2"]);
    cluster.shell("m1", "swarmctl node update --label-add disk=ssd w2").ok();
    cluster.wait_running("m1", "labelled", 1);
    assert_eq!(cluster.task_hosts("m1", "labelled"), ["w2"]);
    let command = "swarmctl service ls --format '{{.Name}} {{.Mode}} {{.Replicas}}'";
    let output = cluster.shell("m1", command).ok();
    assert_eq!(output, "all global 3/3\nlabelled global 1/1\nsome global 2/2");
    let error = cluster.shell("m1", "swarmctl service scale all=5").failure();
    assert!(
        error.contains("scale can only be used with replicated or replicated-job mode"),
        "{error}"
    );
}

fn scale_and_remove_clean_up_containers(cluster: &Cluster) {
    cluster.create_idle("web", "--replicas 2 --update-monitor 1ms");
    cluster.wait_running("m1", "web", 2);
    let before = cluster.running_tasks("m1", "web");
    cluster.shell("m1", "swarmctl service scale web=5").ok();
    let after = cluster.running_tasks("m1", "web");
    assert_eq!(after.len(), 5);
    assert!(before.iter().all(|task| after.contains(task)), "{before:?} {after:?}");
    assert_eq!(cluster.service_containers("web").len(), 5);
    cluster.shell("m1", "swarmctl service update --replicas 1 web").ok();
    eventually("the containers of four tasks are removed", || {
        let remaining = cluster.shim_pids();
        if remaining.len() == 1 { Ok(()) } else { Err(format!("{remaining:?}")) }
    });
    assert_eq!(cluster.running_tasks("m1", "web").len(), 1);
    assert_eq!(cluster.shell("m1", "swarmctl service rm web").ok(), "web");
    assert_eq!(cluster.shell("m1", "swarmctl service ls -q").ok(), "");
    eventually("all containers are removed", || {
        let remaining = (cluster.shim_pids(), cluster.service_containers("web"));
        if remaining.0.is_empty() && remaining.1.is_empty() {
            Ok(())
        } else {
            Err(format!("{remaining:?}"))
        }
    });
    let error = cluster.shell("m1", "swarmctl service ps web").failure();
    assert!(error.contains("no such service: web"), "{error}");
}

fn update_replaces_tasks_and_rollback_restores_spec(cluster: &Cluster) {
    cluster
        .create_idle("web", "--env A=1 --replicas 2 --update-monitor 1ms --rollback-monitor 1ms");
    cluster.wait_running("m1", "web", 2);
    let tasks = || -> Vec<String> {
        cluster.service_containers("web").into_iter().map(|container| container.task).collect()
    };
    let has_env = |variable: &str| {
        let environment =
            cluster.service_containers("web")[0].run("tr '\\0' '\\n' </proc/1/environ");
        environment.ok().lines().any(|line| line == variable)
    };
    let first = tasks();
    cluster.shell("m1", "swarmctl service update --env-add B=2 web").ok();
    let second = tasks();
    assert!(first.iter().all(|task| !second.contains(task)), "{first:?} {second:?}");
    assert!(has_env("A=1") && has_env("B=2"));
    cluster.shell("m1", "swarmctl service update --label-add only=metadata web").ok();
    assert_eq!(tasks(), second, "a service label change should not replace tasks");
    cluster.shell("m1", "swarmctl service update --force web").ok();
    let third = tasks();
    assert!(second.iter().all(|task| !third.contains(task)), "{second:?} {third:?}");
    cluster.shell("m1", "swarmctl image tag busybox busybox:next").ok();
    cluster.shell("m1", "swarmctl service update --image busybox:next --env-rm B web").ok();
    assert!(has_env("A=1") && !has_env("B=2"));
    let list_images = "swarmctl service ls --format '{{.Image}}'";
    assert_eq!(cluster.shell("m1", list_images).ok(), "busybox:next");
    cluster.shell("m1", "swarmctl service rollback web").ok();
    assert_eq!(cluster.shell("m1", list_images).ok(), "busybox:latest");
    assert!(has_env("A=1") && has_env("B=2"));
}

fn concurrent_updates_all_succeed(cluster: &Cluster) {
    cluster.create_idle("s", "--replicas 0");
    std::thread::scope(|scope| {
        for n in 0..6 {
            let line = format!("swarmctl service update -d --env-add V{n}=1 s");
            scope.spawn(move || cluster.shell("m1", &line).ok());
        }
    });
    let inspected = cluster.shell("m1", "swarmctl service inspect s").ok();
    for n in 0..6 {
        assert!(inspected.contains(&format!("V{n}=1")), "{inspected}");
    }
}

#[test]
#[ignore = "needs root"]
fn any_manager_serves_logs_from_all_nodes() {
    let cluster = Cluster::with_busybox(2, 1);
    let create = "swarmctl service create -d --mode global --stop-signal KILL --name talk busybox \
                sh -c 'echo out of $HOSTNAME; echo err >&2; exec sleep 1000' ";
    cluster.shell("m1", &create.replace("$HOSTNAME", "'$(hostname)'")).ok();
    cluster.wait_running("m1", "talk", 3);
    let log = eventually("all three tasks have logged", || {
        let log = cluster.shell("m2", "swarmctl service logs talk");
        let is_complete = log.stdout.lines().count() == 3 && log.stderr.lines().count() == 3;
        if is_complete { Ok(log) } else { Err(format!("{log:?}")) }
    });
    for node in ["m1", "m2", "w1"] {
        let mut lines = log.stdout.lines();
        let line = lines.find(|l| l.contains(&format!("@{node}"))).expect(node);
        assert!(line.starts_with("talk."), "{line}");
        assert!(line.contains("| out of "), "{line}");
    }
    let last = cluster.shell("m1", "swarmctl service logs --raw --tail 1 talk");
    assert_eq!((last.stdout.lines().count() + last.stderr.lines().count()), 3, "{last:?}");
    let task = "swarmctl service logs --raw $(swarmctl service ps -q --filter node=w1 talk)";
    assert_eq!(cluster.shell("m2", task).ok().lines().count(), 1);
}

fn follows_logs_until_reader_disconnects(cluster: &Cluster) {
    cluster
        .shell(
            "m1",
            "swarmctl service create -d --stop-signal KILL --name tick busybox \
             sh -c 'n=0; while sleep 0.2; do n=$((n+1)); echo tick $n; done'",
        )
        .ok();
    cluster.wait_running("m1", "tick", 1);
    let followed = cluster.shell("m1", "swarmctl service logs --raw -f tick | head -n 5").ok();
    assert_eq!(followed, "tick 1\ntick 2\ntick 3\ntick 4\ntick 5");
}

fn unschedulable_task_reports_reason(cluster: &Cluster) {
    let cases = [
        ("far", "--constraint node.labels.zone==far", "scheduling constraints not satisfied"),
        ("big", "--reserve-memory 1000G", "insufficient resources on 2 nodes"),
        ("cores", "--reserve-cpu 5000", "insufficient resources on 2 nodes"),
    ];
    for (name, flags, expected) in cases {
        cluster.create_idle(name, flags);
        let task = cluster.wait_task_error("m1", name, "no suitable node (");
        assert!(task.error.contains(expected), "{task:?}");
        assert_eq!((task.node.as_str(), task.current_state.as_str()), ("", "Pending"));
    }
    cluster.create_idle("port", "--replicas 3 --publish mode=host,published=7070,target=80");
    cluster.wait_running("m1", "port", 2);
    let task = cluster.wait_task_error("m1", "port", "no suitable node (");
    assert!(task.error.contains("host-mode port already in use on 2 nodes"), "{task:?}");
    cluster.shell("m1", "swarmctl node update --label-add zone=far w1").ok();
    cluster.wait_running("m1", "far", 1);
}

fn missing_image_rejects_task_and_delays_retries(cluster: &Cluster) {
    let line = "swarmctl service create -d -q --name ghost --restart-delay 10m no.such/image:1";
    cluster.shell("m1", line).ok();
    let task = cluster.wait_task_error("m1", "ghost", "no.such/image:1");
    assert_eq!(task.current_state, "Rejected");
    // The second task is prepared immediately, the third only after the restart delay.
    eventually("the replacement task is rejected", || {
        let tasks = cluster.tasks("m1", "ghost");
        let rejected = tasks.iter().filter(|t| t.current_state == "Rejected").count();
        if rejected == 2 { Ok(()) } else { Err(format!("{tasks:#?}")) }
    });
    assert_eq!(cluster.tasks("m1", "ghost").len(), 2);
}

fn create_reports_permanent_task_failure(cluster: &Cluster) {
    let line = "swarmctl service create --name once --restart-condition none busybox \
                sh -c 'exit 3'";
    let failed = cluster.shell("m1", line);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    let reason = "once.1: failed: task: non-zero exit (3) (restart condition is none)";
    assert!(failed.stderr.contains(reason), "{failed:?}");
    let line = "swarmctl service create --name twice --restart-max-attempts 1 \
                --restart-delay 10ms busybox nosuchprogram";
    let failed = cluster.shell("m1", line);
    assert_eq!(failed.code, Some(1), "{failed:?}");
    assert!(failed.stderr.contains("nosuchprogram"), "{failed:?}");
    assert!(failed.stderr.contains("not restarted after 1 attempts"), "{failed:?}");
}

fn exited_task_follows_restart_policy(cluster: &Cluster) {
    let create = |name: &str, flags: &str, command: &str| {
        let line = format!("swarmctl service create -d --name {name} {flags} busybox {command}");
        cluster.shell("m1", &line).ok();
    };
    create("done", "--restart-condition on-failure --restart-delay 10ms", "true");
    create("crash", "--restart-condition any --restart-delay 500ms", "sh -c 'exit 7'");
    eventually("the crash service has restarted twice", || {
        let tasks = cluster.tasks("m1", "crash");
        let failed = tasks.iter().filter(|t| t.error == "task: non-zero exit (7)").count();
        if failed >= 2 { Ok(()) } else { Err(format!("{tasks:#?}")) }
    });
    assert!(cluster.tasks("m1", "crash").iter().all(|t| t.name == "crash.1"));
    cluster.wait_task_state("m1", "done", "Complete");
    assert_eq!(cluster.tasks("m1", "done").len(), 1, "a successful task should not restart");
}
