//! Secret updates, secrets in environment variables, and stacks with SOPS files.

use support::docker::DockerCli;
use support::{Cluster, Outcome, eventually, find_tool};
use tempfile::TempDir;

/// Common prefix of all secret values.
const MARKER: &str = "plaintext-4711";

const STACK: &str = r#"
services:
  app:
    image: busybox
    command: sleep 1000
    stop_signal: KILL
    env_file: app.env
    environment: {OVERRIDDEN: plain}
    secrets: [file, {source: password, x-env: PASSWORD}, {source: token, x-env: TOKEN}]
    healthcheck: {test: 'test -n "$$PASSWORD"', interval: 100ms}
    post_start: [{command: [sh, -c, 'echo $${#TOKEN} > /dev/shm/hook']}]
    deploy: {update_config: {monitor: 1ms}, rollback_config: {monitor: 1ms}}
secrets:
  file: {file: db.yaml}
  password: {file: db.yaml, x-sops-extract: password}
  token: {external: true}
"#;

struct Fixture {
    cluster: Cluster,
    dir: TempDir,
}

impl Fixture {
    /// Runs a shell command in the project directory. `$SOPS` is the path of `sops`, and `$M` is
    /// [`MARKER`].
    fn shell(&self, line: &str) -> Outcome {
        let mut command = self.cluster.shell_command("m1", line);
        command.current_dir(self.dir.path()).env("SOPS", find_tool("sops")).env("M", MARKER);
        Outcome::run(&mut command)
    }

    /// Encrypts the files of the stack to the key that `secret age-key FLAGS` prints.
    fn encrypt(&self, flags: &str) {
        self.shell(&format!(
            "set -e; key=$(swarmctl secret age-key {flags})
             printf 'user: app\\npassword: %s-db\\n' $M > db.yaml
             printf 'FROM_FILE=%s-env\\nOVERRIDDEN=x\\nEMPTY=\\n' $M > app.env
             $SOPS --encrypt --age $key -i db.yaml; $SOPS --encrypt --age $key -i app.env"
        ))
        .ok();
    }

    fn exec(&self, script: &str) -> Outcome {
        self.cluster.ctl("m1", &["exec", "shop_app.1", "sh", "-c", script])
    }

    fn assert_token(&self, suffix: &str) {
        assert_eq!(self.exec("echo $TOKEN").ok(), format!("{MARKER}-{suffix}"));
    }
}

#[test]
#[ignore = "needs root, docker, sops"]
fn encrypted_secrets_become_variables_and_are_updated() {
    let dir = TempDir::new().expect("failed to create temp directory");
    std::fs::write(dir.path().join("shop.yaml"), STACK).expect("failed to write file");
    let fixture = Fixture { cluster: Cluster::with_busybox(1, 0), dir };
    let deploy = || fixture.shell("swarmctl stack deploy -q -c shop.yaml shop");
    fixture.shell("printf $M-one | swarmctl secret create token -").ok();

    fixture.encrypt("--stack blog");
    let error = deploy().failure();
    assert!(
        error.contains("shop.yaml:") && error.contains("not encrypted to an age key"),
        "{error}"
    );
    fixture.encrypt("--stack shop");
    fixture.shell("sed -i s/^user:/name:/ db.yaml").ok();
    let error = deploy().failure();
    assert!(error.contains("db.yaml:1: the value cannot be decrypted"), "{error}");
    assert_eq!(fixture.shell("swarmctl secret ls --format '{{.Name}}'").ok(), "token");

    fixture.encrypt("--stack shop");
    fixture.shell("swarmctl secret age-key --stack shop --rotate").ok();
    deploy().ok();
    let script = "echo $PASSWORD $FROM_FILE $OVERRIDDEN ${EMPTY-unset}; cat /dev/shm/hook \
                  /run/secrets/*; tr '\\0' '\\n' < /proc/1/environ | grep ^TOKEN";
    let expected = "M-db M-env plain\n18\nuser: app\npassword: M-db\nTOKEN=M-one";
    assert_eq!(fixture.exec(script).ok(), expected.replace('M', MARKER));
    assert!(fixture.shell("swarmctl secret age-key").failure().contains("--cluster"));
    fixture.encrypt("--cluster");
    assert!(deploy().ok().contains("Service shop_app is unchanged"));

    check_updates(&fixture);
    fixture.cluster.lab_command("kill", &["m1"]).ok();
    fixture.cluster.lab_command("start", &["m1"]).ok();
    eventually("the new daemon executes commands with the variables", || {
        let output = fixture.exec("echo $TOKEN");
        if output.stdout.contains(MARKER) { Ok(()) } else { Err(output.stderr) }
    });
    assert_not_leaked(&fixture);
}

fn check_updates(fixture: &Fixture) {
    let update =
        |value: &str| fixture.shell(&format!("printf {value} | swarmctl secret update -q token -"));
    assert_eq!(update("$M-one").ok(), "The data of secret token is unchanged");
    assert!(update("'a\\0b'").failure().contains("without NUL bytes"));
    assert!(update("$M-two").ok().contains("Updating service shop_app"));
    fixture.assert_token("two");
    fixture.shell("swarmctl stack rollback -q --restore-secrets shop").ok();
    fixture.assert_token("one");
    let docker = DockerCli::for_node(&fixture.cluster, "m1");
    docker.shell("docker service update -d --label-add a=b shop_app").ok();
    fixture.assert_token("one");
}

fn assert_not_leaked(fixture: &Fixture) {
    let docker = DockerCli::for_node(&fixture.cluster, "m1");
    let line = "set -e; id=$(docker ps -q)
                docker inspect $id shop_app $(docker service ps -q shop_app)
                docker service inspect --pretty shop_app
                docker inspect $(docker commit -p=false $id)";
    let inspected = docker.shell(line).ok();
    assert!(inspected.contains("env://TOKEN") && !inspected.contains(MARKER), "{inspected}");
    let lab = fixture.cluster.lab().dir().display().to_string();
    assert_eq!(fixture.shell(&format!("grep -rlaF -D skip $M {lab}")).stdout, "");
    let on_host =
        fixture.cluster.run_on_host("m1", &format!("grep -rlaF -D skip {MARKER} /run/swarmd"));
    assert_eq!(on_host.stdout, "");
}
