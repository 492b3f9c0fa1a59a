//! Deployments report their real outcome, and failing applications are explained.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use support::{
    Cluster, GitServer, Outcome, Registry, busybox, cases, eventually, eventually_within, fetch,
    under_route_load,
};
use tempfile::TempDir;

struct Fixture {
    cluster: Cluster,
    /// The Compose files, and the certificates of registries.
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("failed to create temp directory");
        let flags = format!("--registry-certs {}", dir.path().display());
        Self { cluster: Cluster::with_flags(1, 0, &flags), dir }
    }

    fn ctl(&self, args: &str) -> Outcome {
        self.cluster.shell("m1", &format!("swarmctl {args}"))
    }

    fn deploy(&self, stack: &str, flags: &str, compose: &str) -> Outcome {
        let file = self.dir.path().join("compose.yaml");
        std::fs::write(&file, compose).expect("failed to write the Compose file");
        self.ctl(&format!("stack deploy {flags} -c {} {stack}", file.display()))
    }

    fn release(&self, script: &str, ready_timeout: &str) -> Outcome {
        self.deploy("shop", "-q", &web("busybox", script, ready_timeout))
    }
}

/// Returns a Compose file whose service runs `script`, publishes port 80, and is rolled back if an
/// update fails.
fn web(image: &str, script: &str, ready_timeout: &str) -> String {
    format!(
        "services:
  web:
    image: {image}
    command: [sh, -c, '{script}']
    stop_signal: KILL
    ports: ['80']
    deploy:
      update_config:
        order: start-first
        failure_action: rollback
        monitor: 1s
        x-ready-timeout: {ready_timeout}
      rollback_config: {{monitor: 0s}}
"
    )
}

#[test]
#[ignore = "needs root, docker-registry, git"]
fn deployments_and_applications_report_their_failures() {
    cases!(
        Fixture::new(),
        [
            release_must_listen_and_rollback_skips_failures,
            release_must_listen_on_internal_ports,
            only_releases_that_work_serve_requests,
            release_must_serve_the_requests_of_its_routes,
            followed_stack_uses_a_private_registry_and_reports_a_failed_commit,
            doctor_names_each_fault_once,
        ]
    );
}

fn release_must_listen_and_rollback_skips_failures(f: &Fixture) {
    f.release("httpd -f -p 80", "2m").ok();
    eventually("the port is served", || {
        let outcome = f.ctl("doctor shop");
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stdout) }
    });
    let serving = || f.ctl("service ps -q --filter desired-state=running shop_web").ok();
    let first = serving();

    let error = f.release("echo only localhost; httpd -f -p 127.0.0.1:80", "1s").failure();
    assert!(error.contains("it listens on 127.0.0.1:80"), "{error}");
    assert!(error.contains("| only localhost") && error.contains("listen on 0.0.0.0"), "{error}");
    assert_eq!(serving(), first);
    assert_eq!(f.ctl("stack ls --format '{{.Result}}'").ok(), "rolled back");
    assert!(f.ctl("doctor").stdout.contains("stack shop: revision 2 rolled back"));
    assert!(f.ctl("service logs shop_web").ok().contains("only localhost"));
    for command in ["service logs", "logs"] {
        assert_eq!(f.ctl(&format!("{command} --until 1h shop_web")).ok(), "");
    }

    // The start takes longer than a task waits for a port that may be unused.
    f.release("sleep 7; httpd -f -p 80", "2m").ok();
    f.ctl("stack rollback -q shop").ok();
    let history = f.ctl("stack history --format '{{.Action}}: {{.Result}}' shop").ok();
    assert_eq!(
        history,
        "rollback to 1: succeeded\ndeploy: succeeded\ndeploy: rolled back\ndeploy: succeeded"
    );
    assert!(f.ctl("doctor shop").ok().starts_with("shop: healthy\nnot checked: nodes, network"));
    f.ctl("stack rm shop").ok();

    // A first deployment that does not listen fails, and its task keeps running.
    let create = "service create -q --name idle -p 53 --update-monitor 0s \
                  --update-ready-timeout 1s --stop-signal KILL busybox sleep 9d";
    let error = f.ctl(create).failure();
    assert!(error.contains("idle.1 does not listen on its published port 53"), "{error}");
    assert!(error.contains("set the container label swarm.ready-ports=none"), "{error}");
    assert_eq!(f.cluster.running_tasks("m1", "idle").len(), 1);
    f.ctl("service update -q --container-label-add swarm.ready-ports=none idle").ok();

    // The closed port of the restored task is not the cause of a rollback.
    let crash = "service update -q --update-failure-action rollback --update-monitor 5s \
                 --rollback-monitor 0s --update-order start-first --args 'ls /missing' idle";
    let error = f.ctl(crash).failure();
    assert!(error.contains("| ls: /missing"), "{error}");
    f.ctl("service rm idle").ok();
}

/// Returns a Compose file without published ports, whose services run `script` on an overlay network,
/// on the host's network and in that of another service. Each also listens on a port that differs with every start.
fn backends(script: &str, labels: &str, ready_timeout: &str) -> String {
    format!(
        "x-task: &task
  image: busybox
  command: [sh, -c, 'nc -l -p 0 -e true & {script}']
  stop_signal: KILL
  labels: [{labels}]
  deploy:
    update_config: {{failure_action: rollback, monitor: 0s, x-ready-timeout: {ready_timeout}}}
    rollback_config: {{monitor: 0s}}
services:
  overlay: {{<<: *task}}
  host: {{<<: *task, network_mode: host}}
  owner: {{image: busybox, command: sleep 9d, stop_signal: KILL}}
  joined: {{<<: *task, network_mode: 'service:owner'}}
"
    )
}

fn release_must_listen_on_internal_ports(f: &Fixture) {
    let release = |script: &str, labels: &str, ready_timeout: &str| {
        f.deploy("db", "-q", &backends(script, labels, ready_timeout))
    };
    release("httpd -f -p 5432", "", "2m").ok();
    // With the label, the task waits for its port, so the next update knows that it listens.
    release("httpd -f -p 5432", "swarm.ready-ports=5432", "2m").ok();

    let Outcome { code, stderr: error, .. } = release("httpd -f -p 127.0.0.1:5432", "", "1s");
    assert_eq!(code, Some(1), "{error}");
    for name in ["db_overlay.1", "db_host.1", "db_joined.1"] {
        let line = error.lines().find(|line| line.contains(name)).unwrap_or_default();
        assert!(line.contains("is not ready: it listens on no port"), "{error}");
    }

    // Any port counts, so a release may move it.
    release("httpd -f -p 6432", "", "2m").ok();
    let history = f.ctl("service history --format '{{.Author}} {{.Duration}}' db_host").ok();
    let newest = history.lines().next().unwrap_or_default();
    assert!(!newest.starts_with(' ') && newest.ends_with('s'), "{history}");

    f.ctl("stack rollback -q --to 2 db").ok();
    let create = "service create --container-label swarm.ready-ports=http busybox";
    assert!(f.ctl(create).failure().contains("invalid container label"));
    f.ctl("stack rm db").ok();
}

/// Applications whose version is `$V`. Version 2 of `half`, `deaf` and `error` is broken.
const APPLICATIONS: &str = r#"
x-task: &task
  image: busybox
  stop_signal: KILL
  environment: {V: "VERSION"}
  deploy:
    update_config: {order: stop-first, monitor: 0s, x-ready-timeout: 2s}
x-rollback: &rollback
  update_config: {order: stop-first, failure_action: rollback, monitor: 0s, x-ready-timeout: 5s}
  rollback_config: {monitor: 0s}
services:
  plain:
    <<: *task
    command: httpd -f -p 80
    x-http: http://plain.test
  slow:
    <<: *task
    command: [sh, -c, '[ $$V = 1 ] || sleep 10; exec httpd -f -p 80']
    ports: ['80']
  unused:
    <<: *task
    command: httpd -f -p 80
    ports: ['80', '3000']
  half:
    <<: *task
    command: [sh, -c, '[ $$V = 2 ] || httpd -p 3000; exec httpd -f -p 80']
    ports: ['80', '3000']
    deploy: *rollback
  leader:
    <<: *task
    command: [sh, -c, '[ $$V = 2 ] || exec httpd -f -p 80; exec sleep 9d']
    ports: ['80']
    labels: [swarm.ready-ports=none]
  worker:
    <<: *task
    command: sleep 9d
  deaf:
    <<: *task
    command: [sh, -c, '[ $$V = 2 ] || exec httpd -f -p 80; exec sleep 9d']
    ports: ['80']
    deploy: *rollback
  error:
    <<: *task
    command: [nc, -ll, -p, "80", -e, sh, -c, 'while read -r line && [ $${#line} -gt 1 ]; do :; done;
      status=200; [ $$V = 1 ] || status=500; echo "responding with $$status" >/proc/1/fd/1;
      printf "HTTP/1.1 $$status X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"']
    x-http: http://error.test
    deploy: *rollback
"#;

/// The orchestrator's test of the same name covers the replica counts, orders and failure actions.
#[test]
#[ignore = "needs root"]
fn only_working_releases_complete() {
    let f = Fixture::new();
    let wait_for_site = || {
        eventually("the site answers", || fetch(&f.cluster.address("m1"), 80, "error.test/"));
    };
    // The short ready timeouts are for version 2. Under load, a first start can take longer.
    let first = APPLICATIONS.replace("VERSION", "1").replace("timeout: 2s", "timeout: 1m");
    f.deploy("apps", "-q", &first).ok();

    let Outcome { code, stderr: error, .. } =
        f.deploy("apps", "-q", &APPLICATIONS.replace("VERSION", "2"));
    assert_eq!(code, Some(1), "{error}");
    for expected in [
        "apps_half.1 is not ready: it does not listen on its published port 3000",
        "apps_deaf.1 is not ready: it does not listen on port 80",
        "apps_error.1 is not ready: GET error.test/ returned status 500",
        "| responding with 500",
    ] {
        assert!(error.contains(expected), "{error}");
    }

    for (name, expected) in [
        ("plain", "completed"),
        ("slow", "completed"),
        ("unused", "completed"),
        ("half", "rollback_completed"),
        ("leader", "completed"),
        ("worker", "completed"),
        ("deaf", "rollback_completed"),
        ("error", "rollback_completed"),
    ] {
        let inspect = format!("service inspect --format '{{{{.UpdateStatus.State}}}}' apps_{name}");
        eventually(&format!("the update of {name} is {expected}"), || {
            let state = f.ctl(&inspect).ok();
            if state == expected { Ok(()) } else { Err(state) }
        });
    }
    wait_for_site();

    // The slow task was late, and has not been replaced for that.
    assert_eq!(f.ctl("service ps -q apps_slow").ok().lines().count(), 2);

    let serving = || f.ctl("service ps -q --filter desired-state=running apps_error").ok();
    let task = serving();
    let error = f.ctl("service update -q --route-add http://error.test:81 apps_error").failure();
    assert!(error.contains("rolled back") && error.contains("not listen on port 81"), "{error}");
    wait_for_site();
    assert_eq!(serving(), task);
}

/// Returns a Compose file whose routed service responds to every request with `status`. Only the
/// requests of clients show that, because the readiness request is turned off.
fn routed(status: u16, failure_action: &str) -> String {
    format!(
        r#"services:
  web:
    image: busybox
    command: [nc, -ll, -p, "80", -e, sh, -c, 'while read -r line && [ $${{#line}} -gt 1 ]; do :; done;
      echo "responding with {status}" >/proc/1/fd/1;
      printf "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"']
    stop_signal: KILL
    labels: [swarm.ready-path=none]
    x-http: http://web.test
    deploy:
      update_config: {{order: start-first, failure_action: {failure_action}, monitor: 20s}}
      rollback_config: {{monitor: 0s}}
"#
    )
}

fn release_must_serve_the_requests_of_its_routes(f: &Fixture) {
    let addresses = [f.cluster.address("m1")];
    let doctor_reports = |text: &str| {
        eventually(text, || {
            let report = f.ctl("doctor api").stdout;
            let is_named = report.starts_with("api: 1 problem") && report.contains(text);
            if is_named { Ok(report) } else { Err(report) }
        })
    };

    let created = f.deploy("api", "", &routed(200, "rollback").replace("20s", "0s")).ok();
    assert!(created.contains("api_web: 1 task is running and listening on port 80"), "{created}");

    under_route_load(&addresses, "web.test", 10, || {
        let error = f.deploy("api", "-q", &routed(500, "rollback")).failure();
        assert!(error.contains("rolled back because the new tasks have failed"), "{error}");
        assert!(error.contains("| responding with 500"), "{error}");
        doctor_reports("revision 2 rolled back: api_web: the new tasks have failed");

        // An update that is over before its errors are known fails afterwards.
        f.deploy("api", "-d", &routed(500, "continue").replace("20s", "0s")).ok();
        let report = doctor_reports("requests in the last 60s have failed");
        assert!(report.contains("| responding with 500"), "{report}");
        eventually("the revision has failed", || {
            let result = f.ctl("stack ls --format '{{.Result}}'").ok();
            if result == "failed" { Ok(()) } else { Err(result) }
        });
    });
    f.ctl("stack rm api").ok();
}

/// Returns a Compose file whose site responds with `status` and its `version`, once `migration` has
/// succeeded.
fn migrated(version: u32, migration: &str, status: u16) -> String {
    format!(
        r#"services:
  migrate:
    image: busybox
    command: [sh, -c, '{migration}']
    environment: {{V: "{version}"}}
    restart: "no"
    stop_signal: KILL
  web:
    image: busybox
    command: [nc, -ll, -p, "80", -e, sh, -c, 'while read -r line && [ $${{#line}} -gt 1 ]; do :; done;
      printf "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 1\r\n\r\n{version}"']
    stop_signal: KILL
    x-http: http://notes.test
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
    deploy:
      update_config: {{order: start-first, failure_action: rollback, monitor: 1s, x-ready-timeout: 5s}}
      rollback_config: {{order: start-first, monitor: 0s}}
"#
    )
}

fn only_releases_that_work_serve_requests(f: &Fixture) {
    let deploy = |version, migration: &str, status| {
        f.deploy("notes", "-q", &migrated(version, migration, status))
    };
    let history = || f.ctl("stack history --format '{{.Revision}} {{.Result}}' notes").ok();
    let address = f.cluster.address("m1");
    let visit = || fetch(&address, 80, "notes.test/");

    deploy(1, "true", 200).ok();
    assert_eq!(eventually("the site answers", visit), "1");

    let releases = || {
        // A retry runs the migration again.
        let mut runs = BTreeSet::new();
        for _ in 0..2 {
            let failed = deploy(2, "echo no such table; exit 1", 200);
            assert!(failed.code == Some(1) && failed.stderr.contains("job failed"), "{failed:?}");
            assert!(runs.insert(f.ctl("service ps -q notes_migrate").ok()));
        }

        let error = deploy(3, "true", 500).failure();
        assert!(error.contains("rolled back") && error.contains("status 500"), "{error}");

        thread::scope(|scope| {
            let first = scope.spawn(|| deploy(4, "sleep 1000", 200));
            eventually("the first person has deployed", || {
                let history = history();
                if history.starts_with("5 deploying") { Ok(()) } else { Err(history) }
            });
            deploy(5, "true", 200).ok();

            let error = first.join().unwrap().failure();
            assert!(error.contains("revision 5 was superseded by revision 6"), "{error}");
        });
    };

    let mut responses = BTreeSet::new();
    thread::scope(|scope| {
        let releasing = scope.spawn(releases);
        while !releasing.is_finished() {
            responses.insert(visit());
            thread::sleep(Duration::from_millis(50));
        }
    });
    responses.insert(visit());

    assert_eq!(responses, BTreeSet::from([Ok("1".to_owned()), Ok("5".to_owned())]));
    let expected = "6 succeeded\n5 superseded\n4 rolled back\n3 failed\n2 failed\n1 succeeded";
    assert_eq!(history(), expected);
    f.ctl("stack rm notes").ok();
}

fn followed_stack_uses_a_private_registry_and_reports_a_failed_commit(f: &Fixture) {
    let git = GitServer::start(&f.cluster, "m1");
    let registry = Registry::start(&f.cluster, "m1");
    let private = registry.start_auth_endpoint();
    registry.push(&busybox(), "team/app", "1");
    let certificates = f.dir.path().join(&private.address);
    std::fs::create_dir(&certificates).unwrap();
    std::fs::write(certificates.join("ca.crt"), &private.certificate_pem).unwrap();

    let login = serde_json::json!({"auths": {
        &private.address: {"username": "user", "password": "pass"},
    }});
    for (name, data) in [("git", GitServer::CREDENTIALS.to_owned()), ("login", login.to_string())] {
        f.cluster.shell("m1", &format!("echo '{data}' | swarmctl secret create {name} -")).ok();
    }

    let image = format!("{}/team/app:1", private.address);

    // The node does not have the image yet, so the build must pull it.
    let build = format!("build: {{context: ., dockerfile_inline: 'FROM {image}'}}");
    git.push("theme", &format!("services: {{web: {{{build}, deploy: {{replicas: 0}}}}}}"));
    let follow =
        "stack follow --insecure -q --credentials git --registry-auth login --allow builds";
    f.ctl(&format!("{follow} theme {}", git.http_url("theme"))).ok();
    f.ctl("stack rm theme").ok();

    git.push("blog", &web(&image, "httpd -f -p 80", "2m"));
    let url = git.http_url("blog");
    f.ctl(&format!(
        "stack follow --insecure -q --credentials git --registry-auth login blog {url}"
    ))
    .ok();
    let status = || f.ctl("stack ls --format '{{.Sync}}, {{.Result}}'").ok();
    assert_eq!(status(), "synced, succeeded");

    git.push("blog", &web(&image, "exit 3", "2m"));
    f.ctl("stack sync -q blog").failure();
    assert_eq!(status(), "failed, rolled back");
    let report = f.ctl("doctor blog").stdout;
    assert!(report.starts_with("blog: 1 problem") && report.contains("exit (3)"), "{report}");

    git.push("blog", &web(&image, "httpd -f -p 80", "2m"));
    f.ctl("stack sync -q blog").ok();
    assert_eq!(status(), "synced, succeeded");

    // The automatic rollback has no commit, and the last commit has not changed the service.
    let commits = f.ctl("stack history --format '{{.Commit}}' blog").ok();
    let commits: Vec<&str> = commits.lines().collect();
    let versions = f.ctl("service history --format '{{.Revision}}:{{.Commit}}' blog_web").ok();
    assert_eq!(versions, format!("3:\n2:{}\n1:{}", commits[1], commits[2]));
    f.ctl("stack rm blog").ok();
}

const FAULTS: &str = "
x-task: &task {image: busybox, stop_signal: KILL, deploy: {restart_policy: {delay: 500ms}}}
services:
  db: {<<: *task, command: httpd -f -p 80, networks: [back], ports: ['80'], mem_limit: 64m}
  lookup: {<<: *task, command: [sh, -c, 'nslookup -type=a db; sleep 1000']}
  local:
    <<: *task
    command: httpd -f -p 127.0.0.1:80
    ports: ['80']
    deploy: {update_config: {x-ready-timeout: 20s}}
  child: {<<: *task, command: [sh, -c, 'tail /dev/zero; sleep 1000'], mem_limit: 16m}
  full: {<<: *task, command: [sh, -c, 'cat /dev/zero >/d/f; sleep 1000'], tmpfs: ['/d:size=1m']}
  typo: {<<: *task, command: [sh, -c, 'nslookup -type=a lokal; sleep 1000']}
  files: {<<: *task, command: [sh, -c, 'exec 3</ 4</ 5</ 6</ 7</; exec sleep 1000'], ulimits: {nofile: 10}}
  forks: {<<: *task, command: [sh, -c, '(sleep 9d & sleep 9d & wait); sleep 1000'], pids_limit: 3}
  migrate: {<<: *task, command: [sh, -c, 'echo no such table; exit 1']}
  app:
    <<: *task
    command: sleep 1000
    depends_on: {migrate: {condition: service_completed_successfully}}
networks: {back: {}}
";

fn doctor_names_each_fault_once(f: &Fixture) {
    f.deploy("f", "-d", FAULTS).ok();
    let expected = [
        "f: 8 problems",
        "f_typo.1 cannot resolve the name lokal",
        "which is probably local",
        "f_files.1 has too many open files: a process has reached its limit of 10",
        "f_forks.1 has reached its pids limit of 3",
        "f_lookup.1 cannot resolve db, because it shares no network with f_db",
        "it listens on 127.0.0.1:80",
        "f_child.1 keeps running, but is out of memory",
        "the mount /d of f_full.1 is full",
        "this blocks f_app\n    | no such table",
    ];
    // A closed port is a problem only after the ready timeout.
    eventually_within(Duration::from_secs(120), "doctor names all faults", || {
        let report = f.ctl("doctor f").stdout;
        if expected.iter().all(|text| report.contains(text)) { Ok(()) } else { Err(report) }
    });

    assert!(f.ctl("doctor f_db").ok().starts_with("f_db: healthy"));
    assert!(f.ctl("doctor f_app").stdout.contains("no such table"));
    let explained = f.ctl("doctor f").stdout;
    assert!(explained.contains("revision 1: failed"), "{explained}");
}
