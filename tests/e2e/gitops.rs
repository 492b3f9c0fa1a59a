//! Stacks that follow a repository on a real Git server.

use support::{Cluster, GitServer, Outcome, cases, eventually};

const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
const WEBHOOK_KEY: &str = "Jefe";
/// A payload and its HMAC with [`WEBHOOK_KEY`], from RFC 4231.
const PAYLOAD: &str = "what do ya want for nothing?";
const SIGNATURE: &str =
    "X-Hub-Signature-256: sha256=5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";

struct Fixture {
    cluster: Cluster,
    git: GitServer,
}

/// Returns a Compose file whose service has the label `version` and no tasks.
fn compose(version: &str) -> String {
    format!(
        "services:\n  web:\n    image: busybox\n    deploy: {{replicas: 0, labels: {{version: \
         '{version}'}}}}\n"
    )
}

impl Fixture {
    fn new(managers: u8) -> Self {
        let cluster = Cluster::with_flags(managers, 0, "--ui-addr 0.0.0.0:8443");
        let git = GitServer::start(&cluster, "m1");
        let fixture = Self { cluster, git };
        fixture.store_secret("create git", GitServer::CREDENTIALS);
        fixture
    }

    /// Runs `swarmctl` on m1. `args` is split at spaces.
    fn ctl(&self, args: &str) -> Outcome {
        self.cluster.ctl("m1", &args.split(' ').collect::<Vec<_>>())
    }

    /// Returns the standard error of a command that must fail.
    fn error(&self, args: &str) -> String {
        let outcome = self.ctl(args);
        assert_eq!(outcome.code, Some(1), "{outcome:#?}");
        outcome.stderr
    }

    fn store_secret(&self, command: &str, data: &str) {
        self.cluster.shell("m1", &format!("echo {data} | swarmctl secret {command} -")).ok();
    }

    fn follow(&self, stack: &str, flags: &str) -> String {
        format!("stack follow --insecure {flags} {stack} {}", self.git.http_url(stack))
    }

    /// Waits until `node` reports this sync state and applied commit.
    fn wait_state(&self, node: &str, stack: &str, state: &str, commit: &str) {
        let expected = format!("{stack} {state} {commit} ");
        eventually(&expected, || {
            let format = "{{.Name}} {{.Sync}} {{.Commit}} {{.Error}}";
            let list = self.cluster.ctl(node, &["stack", "ls", "--format", format]).stdout;
            if list.contains(&expected) { Ok(()) } else { Err(list) }
        });
    }

    fn version(&self, stack: &str) -> String {
        self.ctl(&format!("service inspect -f {{{{.Spec.Labels.version}}}} {stack}_web")).ok()
    }

    /// Sends a webhook request to `node`, and returns the body and status code of the response.
    fn post(&self, node: &str, stack: &str, header: &str) -> String {
        let curl = format!(
            "curl -sk --noproxy '*' -w '%{{http_code}}' -H '{header}' -d '{PAYLOAD}' \
             https://127.0.0.1:8443/hooks/stacks/{stack}"
        );
        self.cluster.run_on_host(node, &curl).ok()
    }
}

#[test]
#[ignore = "needs root, curl, git, ssh, sshd"]
fn stacks_follow_repositories_over_http_and_ssh() {
    cases!(
        Fixture::new(1),
        [
            polling_survives_broken_commit_force_push_and_outage,
            rollback_suspends_and_drift_is_repaired,
            ssh_repository_is_built,
            lost_image_is_rebuilt,
            directory_of_repository_is_mounted,
            hostile_repository_changes_nothing,
        ]
    );
}

fn polling_survives_broken_commit_force_push_and_outage(f: &Fixture) {
    let first = f.git.push("shop", &compose("1"));
    f.store_secret("create rotated", "deploy:expired");
    let error = f.error(&f.follow("shop", "--interval 1s --credentials rotated"));
    assert!(error.contains("sync failed") && !error.contains("expired"), "{error}");
    assert!(f.error("secret rm rotated").contains("in use by stack shop"));
    f.store_secret("update rotated", GitServer::CREDENTIALS);
    f.wait_state("m1", "shop", "synced", &first);

    f.git.push("shop", "services:\n  web:\n    image: [\n");
    f.wait_state("m1", "shop", "failed", &first);
    assert!(f.error("stack sync shop").contains("compose.yaml:"));
    assert!(f.ctl("doctor").stdout.contains("stack shop: commit"));
    assert_eq!(f.version("shop"), "1");

    f.git.write("down", "");
    f.wait_state("m1", "shop", "retrying", &first);
    let forced = f.git.force_push("shop", &compose("2"));
    f.git.remove("down");
    f.wait_state("m1", "shop", "synced", &forced);
    let history = f.ctl("stack history --format {{.Author}}:{{.Commit}} shop").ok();
    assert_eq!(history, format!("gitops@shop:{forced}\ngitops@shop:{first}"));
    f.ctl("stack rm shop").ok();
    f.ctl("secret rm rotated").ok();
}

fn rollback_suspends_and_drift_is_repaired(f: &Fixture) {
    f.git.push("blog", &compose("1"));
    f.ctl(&f.follow("blog", "-q --interval 1s --credentials git --repair-drift")).ok();
    let second = f.git.push("blog", &compose("2"));
    f.ctl("stack sync -q blog").ok();
    f.ctl("stack rollback -d blog").ok();
    let list = f.ctl("stack ls --format {{.Name}}:{{.Sync}}:{{.Drifted}}").ok();
    assert!(list.contains("blog:suspended:true"), "{list}");
    assert!(f.error("stack sync blog").contains("suspended"));
    assert_eq!(f.version("blog"), "1");
    assert!(f.ctl("stack resume -q blog").ok().contains(&second[..12]));

    f.ctl("service update -d --label-add version=manual blog_web").ok();
    eventually("the drift is repaired", || match f.version("blog") {
        version if version == "2" => Ok(()),
        version => Err(version),
    });
    f.ctl("stack unfollow blog").ok();
    assert!(f.error("stack sync blog").contains("does not follow"));
}

fn ssh_repository_is_built(f: &Fixture) {
    f.git.start_ssh(&f.cluster, "m1");
    f.git.write("app/Dockerfile", "FROM busybox\nRUN echo built from git >/text\n");
    let command = "command: sh -c 'cat /text; exec sleep 1000'";
    let service = format!(
        "services:
  web:
    <<: &app
      image: notes/app
      init: true
      {command}
    build: .
  worker: *app
"
    );
    let commit = f.git.push("app", &service);
    f.ctl(&format!("secret create key {}", f.git.path("user_key").display())).ok();
    let follow = |known_hosts: &str, flags: &str| {
        let (file, url) = (f.git.path(known_hosts), f.git.ssh_url("app"));
        format!("stack follow {flags} --credentials key --known-hosts {} app {url}", file.display())
    };
    f.git.write("other_hosts", "# no key\n");
    assert!(f.error(&follow("other_hosts", "-q")).contains("sync failed"));
    f.ctl(&follow("known_hosts", "-d")).ok();
    f.wait_state("m1", "app", "synced", &commit);
    for service in ["app_web", "app_worker"] {
        f.cluster.wait_logged("m1", service, "built from git");
    }

    f.git.remove("app/Dockerfile");
    f.git.push("app", &service);
    assert!(f.error("stack sync app").contains("its Dockerfile or context is missing now"));
}

fn lost_image_is_rebuilt(f: &Fixture) {
    let push = |version: u32, failure_action: &str| {
        f.git.write("lost/Dockerfile", &format!("FROM busybox\nRUN echo version {version} >/text"));
        let compose = format!(
            "services:
  web:
    build: .
    init: true
    command: sh -c 'cat /text; exec sleep 1000'
    deploy:
      placement: {{constraints: [node.labels.lost{version}==yes]}}
      restart_policy: {{delay: 1s}}
      update_config: {{failure_action: {failure_action}}}
"
        );
        f.git.push("lost", &compose)
    };
    push(1, "pause");
    f.ctl(&f.follow("lost", "-d --interval 1s --credentials git")).ok();

    lose_image_and_wait_for_task(f, 1);

    for (version, failure_action) in [(2, "rollback"), (3, "continue")] {
        let commit = push(version, failure_action);
        lose_image_and_wait_for_task(f, version);
        f.wait_state("m1", "lost", "synced", &commit);
    }
}

/// Removes the only copy of the image while a constraint delays the task.
fn lose_image_and_wait_for_task(f: &Fixture, version: u32) {
    let label = format!("lost{version}");
    eventually("the commit is applied", || {
        let service = f.ctl("service inspect lost_web").stdout;
        if service.contains(&label) { Ok(()) } else { Err(service) }
    });

    let id = f.ctl("image inspect -f {{.Id}} lost/web:swarm-build").ok();
    f.ctl(&format!("image rm --force {id}")).ok();
    f.ctl(&format!("node update --label-add {label}=yes m1")).ok();
    f.cluster.wait_logged("m1", "lost_web", &format!("version {version}"));
}

fn directory_of_repository_is_mounted(f: &Fixture) {
    f.git.write("site/www/pages/empty", "");
    f.git.write("site/www/list", "#!/bin/sh\necho $(find /srv -type f -size 0) $(ls /srv)\n");
    let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(f.git.path("site/www/list"), executable).unwrap();
    f.git.write("site/Dockerfile", "FROM busybox\nRUN mkdir -p /srv && touch /srv/hidden\n");
    let service = "build: ., init: true, command: sh -c '/srv/list; exec sleep 1000'";
    let compose = format!("services: {{web: {{{service}, volumes: ['./www:/srv:ro']}}}}");
    let commit = f.git.push("site", &compose);

    f.ctl(&f.follow("site", "-d --credentials git")).ok();

    f.wait_state("m1", "site", "synced", &commit);
    f.cluster.wait_logged("m1", "site_web", "/srv/pages/empty list pages");
}

fn hostile_repository_changes_nothing(f: &Fixture) {
    let first = f.git.push("evil", &compose("${HOME:-unset}-${GIVEN}"));
    f.ctl(&f.follow("evil", "-q --credentials git --env GIVEN=1")).ok();
    assert_eq!(f.version("evil"), "unset-1");
    std::os::unix::fs::symlink("/etc/hostname", f.git.path("evil/link")).expect("failed to link");
    f.ctl("image tag busybox team/private").ok();
    let bind_mount = "    volumes: ['/:/host']\n";
    for (addition, expected) in [
        ("    env_file: ../../../../../../etc/hostname\n", "compose.yaml:"),
        ("    configs: [c]\nconfigs: {c: {file: link}}\n", "compose.yaml:"),
        ("    secrets: [git]\nsecrets: {git: {external: true}}\n", "--allow secret=git"),
        (
            "    build: {context: ., dockerfile_inline: FROM busybox, network: host}\n",
            "not allowed",
        ),
        ("    build: {context: ., dockerfile_inline: FROM team/private}\n", "team/private"),
        ("    ports: ['8095:80']\n", "--allow port=8095"),
        (bind_mount, "--allow host-access"),
    ] {
        f.git.push("evil", &(compose("2") + addition));
        let error = f.error("stack sync -q evil");
        assert!(error.contains(expected), "{addition}: {error}");
        // The build may not use the node's copy of the image, and the lab cannot reach a registry.
        let state = if expected == "team/private" { "retrying" } else { "failed" };
        f.wait_state("m1", "evil", state, &first);
    }
    assert_eq!(f.ctl("stack history -q evil").ok(), "1");
    f.ctl(&f.follow("evil", "-q --credentials git --allow host-access")).ok();
    assert_eq!(f.version("evil"), "2");
    let error = f.error("stack follow evil https://user:hunter2@example.com/a.git");
    assert!(error.contains("--credentials") && !error.contains("hunter2"), "{error}");
}

#[test]
#[ignore = "needs root, curl, git"]
fn webhook_commit_is_applied_once_across_leader_change() {
    let f = Fixture::new(3);
    // The tag must outlive the leader.
    for manager in MANAGERS {
        f.cluster.load_busybox(manager);
    }
    f.store_secret("create hook", WEBHOOK_KEY);
    let first = f.git.push("shop", &compose("1"));
    f.ctl(&f.follow("shop", "-q --interval 24h --credentials git --webhook-secret hook")).ok();
    let leader = eventually("there is a leader", || f.cluster.leader("m1"));
    let follower = MANAGERS.into_iter().find(|node| *node != leader).unwrap_or_default();
    let denied = f.post(follower, "shop", "X-Gitlab-Token: guess");
    assert!(denied.ends_with("401"), "{denied}");
    assert_eq!(f.post(follower, "unknown", SIGNATURE), denied);
    assert_eq!(f.post(follower, "unknown", "X-Gitlab-Token;"), denied);

    f.git.write("hold", "");
    let second = f.git.push("shop", &compose("2"));
    assert!(f.post(follower, "shop", SIGNATURE).ends_with("202"));
    eventually("the leader is fetching", || {
        f.git.path("held").metadata().map(drop).map_err(|error| error.to_string())
    });
    f.wait_state(follower, "shop", "syncing", &first);
    f.cluster.lab().kill(&leader).expect("failed to kill the leader");
    f.git.remove("hold");
    f.wait_state(follower, "shop", "synced", &second);
    let history = f.cluster.ctl(follower, &["stack", "history", "--format", "{{.Commit}}", "shop"]);
    assert_eq!(history.ok(), format!("{second}\n{first}"));
    eventually("the audit log names the controller", || {
        let events = f.cluster.ctl(follower, &["audit"]).stdout;
        let is_sync = |line: &str| line.contains("gitops@shop") && line.contains("apply_stack");
        if events.lines().any(is_sync) { Ok(()) } else { Err(events) }
    });
}
