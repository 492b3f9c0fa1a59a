//! PostgreSQL keeps its rows through the changes that would damage or hide them, with `swarmctl` and
//! with `docker`.

use support::docker::DockerCli;
use support::{Cluster, Outcome, eventually, postgres};
use tempfile::TempDir;

use super::wait_on;

/// A pinned database with backups. `docker stack deploy` ignores `x-backup`.
const STACK: &str = "\
services:
  db:
    image: postgres:test
    environment: {POSTGRES_PASSWORD: secret}
    volumes: [data:/data]
    deploy:
      labels: {}
      replicas: 1
      placement: {constraints: [node.hostname==m1]}
      update_config: {monitor: 1ms}
volumes:
  data:
    x-backup: {target: disk, schedule: 0 0 1 1 *}
";
const SCHEDULE: &str = "x-backup: {target: disk, schedule: 0 0 1 1 *}";
const SWARMCTL_DEPLOY: &str = "swarmctl stack deploy -q --resolve-image never -c - shop";
const DOCKER_DEPLOY: &str = "docker stack deploy -d --resolve-image never -c - shop";

#[test]
#[ignore = "needs root, docker, postgresql"]
fn database_keeps_its_rows_unless_an_effect_is_accepted() {
    let cluster = Cluster::new(1, 0);
    let target = TempDir::new_in("/var/tmp").unwrap();
    let url = target.path().display().to_string();
    cluster.ctl("m1", &["image", "load", "-q", "-i", &postgres().display().to_string()]).ok();
    cluster.ctl("m1", &["backup-target", "create", "--local", "disk", &url]).ok();

    let mut shop = Shop { docker: DockerCli::for_node(&cluster, "m1"), cluster: &cluster, rows: 0 };
    shop.deploy(SWARMCTL_DEPLOY, &[]).ok();
    shop.wait_for_sql("CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY)");
    shop.check_and_insert();

    dangerous_changes_are_rejected(&mut shop);
    docker_keeps_the_backups_until_they_are_turned_off(&mut shop);
    accepted_change_can_be_undone(&mut shop);
}

fn dangerous_changes_are_rejected(shop: &mut Shop<'_>) {
    for program in ["swarmctl", "docker"] {
        for (arguments, effect) in [
            ("service scale -d shop_db=2", "shared:shop_data"),
            ("service update -d --mount-rm /data shop_db", "unmounted:shop_data"),
        ] {
            assert_rejected(&shop.run(&format!("{program} {arguments}")), effect);
            shop.check_and_insert();
        }
    }

    for deploy in [SWARMCTL_DEPLOY, DOCKER_DEPLOY] {
        for (edit, effect) in [
            (("replicas: 1", "replicas: 2"), "shared:shop_data"),
            (("  db:", "  postgres:"), "second-writer:shop_data"),
            (("data:/data", "data:/var/lib/postgresql"), "unmounted:shop_data"),
        ] {
            assert_rejected(&shop.deploy(deploy, &[edit]), effect);
            shop.check_and_insert();
        }
    }

    assert_rejected(&shop.run("swarmctl service scale --dry-run shop_db=2"), "shared:shop_data");
}

fn docker_keeps_the_backups_until_they_are_turned_off(shop: &mut Shop<'_>) {
    assert_rejected(&shop.deploy(SWARMCTL_DEPLOY, &[(SCHEDULE, "")]), "no-backups:shop_data");

    shop.deploy(DOCKER_DEPLOY, &[]).ok();
    assert!(shop.has_backup_schedule());

    shop.deploy(DOCKER_DEPLOY, &[(SCHEDULE, "labels: {swarm.backup: \"off\"}")]).ok();
    assert!(!shop.has_backup_schedule());
    shop.check_and_insert();
}

fn accepted_change_can_be_undone(shop: &mut Shop<'_>) {
    let label = ("labels: {}", "labels: {swarm.accept: \"unmounted:shop_data\"}");
    shop.deploy(DOCKER_DEPLOY, &[(SCHEDULE, "name: shop_new"), label]).ok();
    eventually("the database is empty", || match shop.sql("SELECT to_regclass('t') IS NULL") {
        Ok(output) if output.trim() == "t" => Ok(()),
        other => Err(format!("{other:?}")),
    });

    assert_rejected(&shop.run("swarmctl service rollback shop_db"), "unmounted:shop_new");
    shop.run("swarmctl service rollback -q --accept unmounted:shop_new shop_db").ok();
    wait_on(shop.cluster, "shop_db", "m1");
    shop.check_and_insert();
}

#[track_caller]
fn assert_rejected(outcome: &Outcome, effect: &str) {
    let line = format!("add --accept {effect}");
    assert!(outcome.code == Some(1) && outcome.stderr.contains(&line), "{line}: {outcome:#?}");
}

struct Shop<'a> {
    cluster: &'a Cluster,
    docker: DockerCli,
    /// Number of rows whose commit the database has acknowledged.
    rows: u32,
}

impl Shop<'_> {
    fn run(&self, line: &str) -> Outcome {
        if line.contains("swarmctl ") {
            self.cluster.shell("m1", line)
        } else {
            self.docker.shell(line)
        }
    }

    /// Deploys [`STACK`] with some of its text replaced.
    fn deploy(&self, command: &str, edits: &[(&str, &str)]) -> Outcome {
        let file = edits.iter().fold(STACK.to_owned(), |file, (old, new)| file.replace(old, new));
        self.run(&format!("echo '{file}' | {command}"))
    }

    fn has_backup_schedule(&self) -> bool {
        let line = "docker service inspect --format '{{json .Spec}}' shop_db";
        self.run(line).ok().contains("swarm.backup.schedule")
    }

    fn sql(&self, statement: &str) -> Result<String, String> {
        let outcome = self.cluster.ctl("m1", &["exec", "shop_db", "psql", "-Atqc", statement]);
        if outcome.code == Some(0) { Ok(outcome.stdout) } else { Err(outcome.stderr) }
    }

    /// Runs a statement, retrying until the server is ready.
    fn wait_for_sql(&self, statement: &str) -> String {
        eventually(statement, || self.sql(statement))
    }

    /// Checks that the database has every acknowledged row, and commits another.
    #[track_caller]
    fn check_and_insert(&mut self) {
        let count = self.wait_for_sql("SELECT count(*) FROM t");
        assert_eq!(count.trim(), self.rows.to_string());

        self.wait_for_sql(&format!("INSERT INTO t VALUES ({}) ON CONFLICT DO NOTHING", self.rows));
        self.rows += 1;
    }
}
