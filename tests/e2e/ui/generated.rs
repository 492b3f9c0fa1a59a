//! Generated variables through `swarmctl`, the web UI and Git, and after a recovery.

use std::fs;

use support::{Cluster, GitServer, Outcome, eventually};
use tempfile::TempDir;

use super::WebUi;

/// The policy of a followed stack would add the user namespace.
const COMPOSE: &str = "x-variables:
  PASSWORD: {generate: password}
services:
  db:
    image: busybox
    command: sleep 1000
    stop_signal: KILL
    environment: [PASSWORD]
    userns_mode: private
    deploy: {update_config: {monitor: 1ms}}
    volumes: ['data:/data']
volumes: {data: {}}
";

struct Fixture {
    cluster: Cluster,
    dir: TempDir,
}

impl Fixture {
    fn shell(&self, script: &str) -> Outcome {
        let mut command = self.cluster.shell_command("m1", script);
        command.current_dir(self.dir.path()).env("SWARM_CONFIG", self.dir.path().join("config"));
        Outcome::run(command.env_remove("PASSWORD"))
    }

    /// Returns the stored password, and asserts that the service has the same one.
    #[track_caller]
    fn password(&self, stack: &str) -> String {
        let password =
            self.shell(&format!("swarmctl stack variables --show PASSWORD {stack}")).ok();
        assert_eq!(password.len(), 32);

        let service = self.shell(&format!("swarmctl service inspect {stack}_db")).ok();
        assert!(service.contains(&format!("PASSWORD={password}")), "{service}");
        password
    }

    /// Follows a new repository, and waits until its commit is deployed.
    fn deploy_from_git(&self, git: &GitServer, stack: &str) {
        git.push(
            stack,
            &COMPOSE.replace("    image:", "    labels: {origin: from-git}\n    image:"),
        );
        let url = git.http_url(stack);
        self.shell(&format!("swarmctl stack follow --insecure -d --credentials git {stack} {url}"))
            .ok();

        eventually("the commit is deployed", || {
            if self
                .shell(&format!("swarmctl service inspect {stack}_db"))
                .stdout
                .contains("from-git")
            {
                return Ok(());
            }
            Err(self.shell("swarmctl stack ls --format '{{.Error}}'").stdout)
        });
    }

    /// Replaces the manager's state with a snapshot.
    fn recover(&self) {
        self.shell(
            "swarmctl cluster snapshot key -q > key && swarmctl cluster snapshot save saved",
        )
        .ok();
        self.cluster.lab().kill("m1").expect("failed to kill daemon");

        let address = self.cluster.address("m1");
        self.shell(&format!(
            "swarmctl cluster recover --yes --from $PWD/saved --key-file key --advertise-addr {address} \
             --listen-addr {address}:2377 --state-dir {} --hostname m1",
            self.cluster.state_dir("m1").display()
        ))
        .ok();
        self.cluster.lab().start("m1").expect("failed to start daemon");
        eventually("the cluster has a leader", || self.cluster.leader("m1"));
    }
}

fn deploy_from_editor(ui: &WebUi, stack: &str) {
    let text: String = COMPOSE.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let form = format!("stack={stack}&name=compose.yaml&kind=compose&text={text}");

    let preview = ui.post_action("/stacks/preview", &form).expect("preview should succeed");
    let token = preview.split("name=\"preview\" value=\"").nth(1).and_then(|s| s.split('"').next());
    let form = format!("{form}&preview={}", token.expect("preview should contain a token"));
    ui.post_action("/stacks/deploy", &form).expect("deploy should succeed");
}

#[test]
#[ignore = "needs root, git"]
fn password_is_generated_once_and_outlives_removal_and_recovery() {
    let dir = TempDir::new().expect("failed to create temp directory");
    let f = Fixture { cluster: Cluster::with_busybox(1, 0), dir };
    let ui = WebUi::spawn_and_login(&mut f.cluster.ctl_command("m1", &["ui", "--no-open"]));
    let git = GitServer::start(&f.cluster, "m1");
    fs::write(f.dir.path().join("compose.yaml"), COMPOSE).expect("failed to write file");
    f.shell(&format!("echo {} | swarmctl secret create git -", GitServer::CREDENTIALS)).ok();

    f.shell("swarmctl stack deploy --dry-run shop").ok();
    let error = f.shell("swarmctl stack variables --show PASSWORD shop").failure();
    assert!(error.contains("has no variable"), "{error}");

    // A deployment that has lost the race fails, and each one that succeeds has the same revision.
    let race = f.shell("for i in 1 2 3; do swarmctl stack deploy -d shop & done; wait").ok();
    assert!(race.contains("at revision 1") && !race.contains("at revision 2"), "{race}");
    let password = f.password("shop");

    let other = f.shell("PASSWORD=development swarmctl stack deploy -d shop");
    assert!(other.code == Some(1) && other.stderr.contains("has another value"), "{other:#?}");
    f.shell("swarmctl stack deploy -d --isolated -c compose.yaml shop").ok();
    f.deploy_from_git(&git, "shop");
    f.shell("swarmctl stack unfollow shop").ok();
    deploy_from_editor(&ui, "shop");
    assert_eq!(f.password("shop"), password);

    let shown = ui.post_action("/stacks/variable-value", "stack=shop&variable=PASSWORD");
    assert_eq!(shown.as_ref(), Ok(&password));

    // The web UI and Git can be the first, too.
    deploy_from_editor(&ui, "blog");
    f.deploy_from_git(&git, "wiki");
    assert_ne!(f.password("blog"), f.password("wiki"));
    f.shell("swarmctl stack unfollow wiki").ok();
    drop(ui);

    f.cluster.wait_running("m1", "shop_db", 1);
    f.shell("swarmctl stack rm shop").ok();
    f.recover();
    f.shell("swarmctl stack deploy -d shop").ok();
    assert_eq!(f.password("shop"), password);
}
