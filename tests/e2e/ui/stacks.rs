//! Edits, rolls back, follows and removes a stack in a browser, as its operator on a manager's
//! port.

use support::{Cluster, GitServer, Outcome, isolate_network};
use tempfile::TempDir;

use super::run_script;

const SETUP: &str = r#"set -e
printf hunter2 > password
cat > compose.yaml <<'YAML'
include: [db.yaml]
services:
  web:
    image: busybox
    environment: ["GREETING=${GREETING}"]
    secrets: [password]
    deploy: {replicas: 0}
secrets: {password: {file: password}}
YAML
echo 'services: {db: {image: busybox, deploy: {replicas: 0}}}' > db.yaml
swarmctl user invite --role operator --stack shop operator > operator.link
"#;

#[test]
#[ignore = "needs root, browser, chromium, git"]
fn operator_edits_rolls_back_and_follows_stack() {
    isolate_network();
    let cluster = Cluster::with_flags(1, 0, "--ui-addr 0.0.0.0:8443");
    let home = TempDir::new().expect("failed to create temp directory");
    let shell = |script: &str| {
        Outcome::run(cluster.shell_command("m1", script).current_dir(home.path())).ok();
    };
    shell(SETUP);
    let (credentials, label) = (GitServer::CREDENTIALS, "com.docker.stack.namespace=shop");
    shell(&format!("echo {credentials} | swarmctl secret create --label {label} shop_git -"));
    let git = GitServer::start(&cluster, "m1");
    git.push("shop", "services: {web: {image: busybox, replicas: 0}}");
    let address = format!("https://{}:8443/", cluster.address("m1"));
    let args = [home.path().display().to_string(), git.http_url("shop")];
    run_script("stacks.py", "stacks", &address, &[&args[0], &args[1]], |action| match action {
        "modify-service" => shell("swarmctl service update -d --label-add a=b shop_db"),
        "fix-commit" => {
            git.push("shop", "services: {web: {image: busybox, deploy: {replicas: 0}}}");
        }
        "crash-commit" => {
            let command = "[sh, -c, 'echo no such table; exit 3']";
            let deploy = "{restart_policy: {delay: 1s}}";
            let web = format!("{{image: busybox, command: {command}, deploy: {deploy}}}");
            git.push("shop", &format!("services: {{web: {web}}}"));
        }
        _ => panic!("{action}"),
    });
}
