//! Each way to deploy a stack after each other way. A change to one field changes only that field.

use std::fs;

use support::{Cluster, GitServer, Outcome, eventually};
use tempfile::TempDir;

use super::WebUi;

/// Only the directory of the first deployment has `.env` and `app.env`. The policy of a followed stack
/// would add the user namespace.
const COMPOSE: &str = "services:
  web:
    image: busybox
    env_file: app.env
    environment:
      LITERAL: literal-0.
      STORED: ${STORED:-default}
      MODE: ${MODE:-development}
      API_KEY:
    secrets: [token]
    userns_mode: private
    deploy: {replicas: 0}
  worker:
    image: busybox
    command: sleep 1000
    stop_signal: KILL
secrets: {token: {environment: TOKEN}}
";

#[derive(Clone, Copy, Debug)]
enum Way {
    Cli,
    Editor,
    SettingsForm,
    VariablesForm,
    Git,
    Rollback,
}

/// The numbers in the values of `LITERAL` and `STORED`.
#[derive(Clone, Copy, Default)]
struct Values {
    literal: usize,
    stored: usize,
}

impl Values {
    /// Replaces the initial values in `text`.
    fn fill(self, text: &str) -> String {
        text.replace("literal-0.", &format!("literal-{}.", self.literal))
            .replace("stored-0.", &format!("stored-{}.", self.stored))
    }
}

struct Fixture {
    ui: WebUi,
    git: GitServer,
    cluster: Cluster,
    dir: TempDir,
}

impl Fixture {
    fn shell(&self, script: &str) -> Outcome {
        Outcome::run(self.cluster.shell_command("m1", script).current_dir(self.dir.path()))
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).expect("failed to write file");
    }

    fn specs(&self) -> String {
        self.shell("swarmctl service inspect -f '{{json .Spec}}' shop_web shop_worker").ok()
    }

    fn revision(&self) -> u64 {
        let number = self.shell("swarmctl stack history shop | awk 'NR == 2 {print $1}'").ok();
        number.parse().expect("the history should start with a revision")
    }

    /// Previews and deploys a form.
    fn submit(&self, fields: &[(&str, &str)]) {
        let mut form = format!("stack=shop&revision={}", self.revision());
        for (name, value) in fields {
            form += &format!("&{name}=");
            form.extend(value.bytes().map(|byte| format!("%{byte:02x}")));
        }

        let preview =
            self.ui.post_action("/stacks/preview", &form).expect("preview should succeed");
        let token =
            preview.split("name=\"preview\" value=\"").nth(1).and_then(|s| s.split('"').next());
        let form = format!("{form}&preview={}", token.expect("preview should contain a token"));
        self.ui.post_action("/stacks/deploy", &form).expect("deploy should succeed");
    }

    /// Deploys `values` in a `way` that is given only the value that has changed.
    fn deploy(&self, way: Way, values: Values) {
        let file = values.fill(COMPOSE);
        match way {
            Way::Cli => {
                self.write("compose.yaml", &file);
                self.shell("swarmctl stack deploy -d shop").ok();
            }
            Way::Editor => {
                self.submit(&[("name", "compose.yaml"), ("kind", "compose"), ("text", &file)]);
            }
            Way::SettingsForm => {
                let literal = values.fill("literal-0.");
                let mut fields = vec![
                    ("form", "settings"),
                    ("service", "shop_web"),
                    ("image", "busybox"),
                    ("replicas", "0"),
                ];
                for (name, value) in [
                    ("LITERAL", literal.as_str()),
                    ("STORED", "${STORED:-default}"),
                    ("MODE", "${MODE:-development}"),
                    ("API_KEY", ""),
                ] {
                    fields.extend([("environment_name", name), ("environment_value", value)]);
                }
                self.submit(&fields);
            }
            Way::VariablesForm => {
                self.submit(&[
                    ("form", "variables"),
                    ("variables", &values.fill("STORED=stored-0.")),
                ]);
            }
            Way::Git => self.sync(&file),
            Way::Rollback => {
                self.shell(&format!(
                    "swarmctl stack rollback -d --to {} shop",
                    self.revision() - 1
                ))
                .ok();
            }
        }
    }

    /// Deploys a commit, and then ends following, because a followed stack has no forms.
    fn sync(&self, file: &str) {
        let revision = self.revision();
        self.git.push("shop", file);
        let url = self.git.http_url("shop");
        self.shell(&format!("swarmctl stack follow --insecure -d --credentials git shop {url}"))
            .ok();
        eventually("the commit is deployed", || {
            if self.revision() > revision {
                return Ok(());
            }
            Err(self.shell("swarmctl stack ls --format '{{.Error}}'").stdout)
        });
        self.shell("swarmctl stack unfollow shop").ok();
    }
}

/// Returns a sequence in which each way follows each way.
fn all_pairs() -> Vec<Way> {
    let ways =
        [Way::Cli, Way::Editor, Way::SettingsForm, Way::VariablesForm, Way::Git, Way::Rollback];
    let mut sequence = Vec::new();
    for (index, first) in ways.into_iter().enumerate() {
        sequence.extend([first, first]);
        sequence.extend(ways[index + 1..].iter().flat_map(|second| [*second, first]));
    }
    sequence
}

#[test]
#[ignore = "needs root, git"]
fn change_to_one_field_changes_only_that_field() {
    let cluster = Cluster::with_busybox(1, 0);
    let f = Fixture {
        ui: WebUi::spawn_and_login(&mut cluster.ctl_command("m1", &["ui", "--no-open"])),
        git: GitServer::start(&cluster, "m1"),
        cluster,
        dir: TempDir::new().expect("failed to create temp directory"),
    };
    f.write("compose.yaml", COMPOSE);
    f.write(".env", "MODE=production\nAPI_KEY=hunter2\nTOKEN=leaked\n");
    f.write("app.env", "REGION=eu\n");
    f.shell(&format!(
        "set -e
         echo {} | swarmctl secret create git -
         swarmctl stack deploy -d shop
         swarmctl stack variables --env STORED=stored-0. shop
         swarmctl stack deploy -d shop
         swarmctl service scale -d shop_worker=3
         printf new | swarmctl secret update -d shop_token -",
        GitServer::CREDENTIALS
    ))
    .ok();
    let initial = f.specs();
    for expected in ["=stored-0.", "MODE=production", "=hunter2", "REGION=eu", "\"Replicas\":3"] {
        assert!(initial.contains(expected), "{expected}: {initial}");
    }

    let mut previous = Values::default();
    let mut values = Values::default();
    let sequence = all_pairs();
    for (step, way) in sequence.iter().enumerate() {
        let next = match way {
            Way::VariablesForm => Values { stored: step + 1, ..values },
            Way::Rollback => previous,
            _ => Values { literal: step + 1, ..values },
        };
        f.deploy(*way, next);
        assert_eq!(f.specs(), next.fill(&initial), "after {:?}", &sequence[..=step]);
        (previous, values) = (values, next);
    }

    f.write(".env", "TOKEN=leaked\n");
    let error = f.shell("swarmctl stack deploy -d shop").failure();
    assert!(error.contains("variables API_KEY, MODE had values"), "{error}");
    assert_eq!(f.specs(), values.fill(&initial));
}
