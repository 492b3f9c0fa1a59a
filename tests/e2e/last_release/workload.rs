//! The data of users of the last release, and the checks that all of it is still usable.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::Value;
use support::{Outcome, eventually, fetch};

use super::hosts::{Build, Hosts, MANAGERS, WORKER};
use crate::baseline::extends;

pub const ROUTE_HOST: &str = "shop.test";
const PASSWORD: &str = "correct-horse-battery";

const STACK: &str = r#"
services:
  web:
    image: busybox
    command: [sh, -c, 'mkdir /w; (cat /run/secrets/key; echo $$TAG) >/w/index.html; exec httpd -f -h /w']
    environment: {TAG: "${TAG}"}
    stop_signal: KILL
    secrets: [key]
    x-http: http://shop.test:80
    deploy: {mode: global, update_config: {monitor: 1ms, parallelism: 0}}
  db:
    image: busybox
    command: [httpd, -f, -h, /data]
    stop_signal: KILL
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.hostname==w1]}}
secrets:
  key: {file: key}
volumes:
  data:
    x-backup: {target: offsite, schedule: "0 3 29 2 *", before: cp /data/rows /data/dump}
"#;

/// Creates the objects, and prints the link of an invitation.
const SETUP: &str = r#"
{
    mkdir backups
    printf secret- >key
    swarmctl backup-target create --local offsite "$PWD/backups"
    TAG=1 swarmctl stack deploy -c shop.yaml shop
    TAG=2 swarmctl stack deploy -c shop.yaml shop
    swarmctl stack variables --env TAG=2 shop
    swarmctl exec shop_db sh -c 'echo 0 >/data/rows'
    swarmctl volume backup create shop_data

    swarmctl run --detach --name standalone --restart always --env A=b --stop-signal KILL busybox sleep 100000
    swarmctl node update --label-add zone=a w1
    swarmctl cluster update --remote-api on --remote-ui on
    swarmctl client create --role viewer laptop
    swarmctl context import laptop laptop.dockercontext
} >&2
swarmctl user invite --role operator --stack wiki --allow domain=wiki.test anna"#;

/// Commands whose output must not change. A line of JSON may gain fields.
const READS: [&str; 15] = [
    "service inspect --format '{{json .}}' shop_web shop_db",
    "service history --format '{{.Revision}} {{.Author}} {{.Changed}} {{.Result}}' shop_web",
    "stack history --format '{{.Revision}} {{.Action}} {{.Changed}} {{.Result}}' shop",
    "stack inspect --revision 1 --format '{{json .}}' shop",
    "stack ps --format '{{.ID}} {{.Node}} {{.DesiredState}}' shop",
    "stack variables shop",
    "stack policy inspect --format '{{json .Permissions}}' wiki",
    "secret inspect --format '{{json .}}' shop_key",
    "network inspect --format '{{json .IPAM}}' shop_default",
    "node inspect --format '{{json .Spec.Labels}}' w1",
    "route ls --format '{{.Route}} {{.Service}} {{.State}}'",
    "volume inspect --format '{{json .Labels}}' shop_data",
    "backup-target ls --format '{{.Name}} {{.URL}} {{.Local}}'",
    "user ls --format '{{.Name}} {{.Role}} {{.Stacks}} {{.Status}}'",
    "--context laptop client ls --format '{{.ID}} {{.Name}} {{.Role}}'",
];
/// The standalone container is on m1.
const READ_CONTAINER: &str =
    "inspect --format '{{json .Config}}\n{{json .HostConfig}}\n{{.State.Pid}}' standalone";

/// A stack with a volume, backups, a route and revisions, a container, a user and a client.
pub struct Workload<'h> {
    hosts: &'h Hosts,
    /// The manager, the command and the lines that it printed before the upgrade.
    outputs: Vec<(&'static str, &'static str, Value)>,
    containers: BTreeSet<u32>,
    /// The configs that the checks have created. Each contains its name.
    configs: Vec<String>,
    /// The content of the volume's latest backup.
    backup_number: u32,
}

impl<'h> Workload<'h> {
    /// Creates everything with the old client.
    pub fn create(hosts: &'h Hosts) -> Self {
        fs::write(hosts.files().join("shop.yaml"), STACK).unwrap();
        let link = hosts.shell(Build::Old, "m1", SETUP).ok();
        let (_, invitation) = link.split_once('#').unwrap();
        sign_in(hosts, "m1", &format!("invitation={invitation}")).unwrap();

        let mut outputs = Vec::new();
        for (manager, command) in MANAGERS.into_iter().cycle().zip(READS) {
            outputs.push((manager, command, read(hosts, Build::Old, manager, command).unwrap()));
        }
        outputs.push((
            "m1",
            READ_CONTAINER,
            read(hosts, Build::Old, "m1", READ_CONTAINER).unwrap(),
        ));

        let containers = eventually("the tasks of the first revision have stopped", || {
            // A web server on each node, the database and the standalone container.
            let pids = hosts.cluster.container_pids();
            if pids.len() == 6 { Ok(pids) } else { Err(format!("{pids:?}")) }
        });
        Self { hosts, outputs, containers, configs: Vec::new(), backup_number: 0 }
    }

    /// Checks with both clients that everything is unchanged and usable, and that no task has
    /// restarted. `stage` describes the state of the cluster.
    pub fn check(&mut self, stage: &str) {
        println!("--- {stage}");
        for client in [Build::Old, Build::New] {
            self.write(client);
            self.check_outputs(client);
        }
        for manager in MANAGERS {
            self.check_manager(manager);
        }
        self.check_traffic("secret-2\n");
        assert_eq!(self.hosts.cluster.container_pids(), self.containers, "a task has restarted");
    }

    /// Adds a log entry and an event, and deploys the unchanged stack again.
    fn write(&mut self, client: Build) {
        let name = format!("config{}", self.configs.len());
        let manager = match client {
            // Through a manager that has not loaded the image, 0.1.0 would replace the tasks.
            Build::Old => "m1",
            Build::New => MANAGERS[self.configs.len() % MANAGERS.len()],
        };
        let script = format!(
            "echo {name} | swarmctl config create {name} -
             TAG=2 swarmctl stack deploy -c shop.yaml shop"
        );
        self.hosts.shell(client, manager, &script).ok();
        self.configs.push(name);
    }

    fn check_outputs(&self, client: Build) {
        for (manager, command, expected) in &self.outputs {
            eventually(&format!("the {client:?} client on {manager}: {command}"), || {
                let actual = read(self.hosts, client, manager, command)?;
                if extends(&actual, expected) {
                    Ok(())
                } else {
                    Err(format!("expected {expected}, got {actual}"))
                }
            });
        }
    }

    /// Checks that `manager` has every config and its event, and accepts the user's password.
    pub fn check_manager(&self, manager: &str) {
        let names = self.configs.join(" ");
        let contents = format!("config inspect --format {{{{.Spec.Data}}}} {names} | base64 -d");
        let events = "events --since 1h --until 0s --filter type=config --filter event=create \
                      --format {{.Actor.Attributes.name}}";

        // The command of 0.1.0 omits the events that a manager has received as a snapshot.
        let is_new = self.hosts.build(manager) == Build::New;
        for command in [contents.as_str()].into_iter().chain(is_new.then_some(events)) {
            eventually(&format!("{manager}: {command} prints {names}"), || {
                let output = self.hosts.shell(Build::New, manager, &format!("swarmctl {command}"));
                let is_complete = output.stdout.lines().eq(&self.configs);
                if is_complete { Ok(()) } else { Err(format!("{output:?}")) }
            });
        }
        eventually(&format!("the history on {manager} has {names}"), || {
            let recorded = self.hosts.recorded_events(manager, "config", "create")?;
            if recorded == self.configs { Ok(()) } else { Err(format!("{recorded:?}")) }
        });
        eventually(&format!("the user signs in on {manager}"), || {
            sign_in(self.hosts, manager, "user=anna")
        });
    }

    /// Checks the route on each manager, and the overlay network from the worker to each node.
    fn check_traffic(&self, expected: &str) {
        for manager in MANAGERS {
            eventually(&format!("the route on {manager} responds with {expected:?}"), || {
                let address = self.hosts.cluster.address(manager);
                let body = fetch(&address, 80, &format!("{ROUTE_HOST}/"))?;
                if body == expected { Ok(()) } else { Err(body) }
            });
        }

        let script = "swarmctl exec shop_db sh -c 'cat /data/rows; for address in \
                      $(nslookup -type=a tasks.web. | sed -n \"3,\\$s/^Address: //p\"); \
                      do timeout 5 wget -qO- $address; done'";
        let expected = format!("{}\n{}", self.backup_number, expected.repeat(MANAGERS.len() + 1));
        eventually("the database has its data, and reaches each web server", || {
            let output = self.hosts.shell(Build::Old, "m1", script);
            if output.stdout == expected { Ok(()) } else { Err(format!("{output:?}")) }
        });
    }

    /// Restores the latest backup, which the worker's previous version has made, and makes another.
    pub fn check_backups(&mut self, client: Build) {
        let copy = format!("restored{}", self.backup_number);
        let restore = format!(
            "swarmctl volume restore --files-only --to {copy} --node {WORKER} shop_data >&2
             swarmctl run --node {WORKER} --rm --volume {copy}:/data busybox cat /data/dump"
        );
        assert_eq!(self.hosts.shell(client, "m2", &restore).ok(), self.backup_number.to_string());

        self.backup_number += 1;
        let back_up = format!(
            "swarmctl exec shop_db sh -c 'echo {} >/data/rows'
             swarmctl volume backup create shop_data",
            self.backup_number
        );
        self.hosts.shell(client, "m2", &back_up).ok();
    }

    /// Saves a snapshot of the cluster through `manager`, and reads it with both versions.
    pub fn check_saved_snapshot(&self, manager: &str) {
        let save = "rm -f saved; swarmctl cluster snapshot save --quiet saved";
        self.hosts.shell(Build::Old, manager, save).ok();

        let state_dir = self.hosts.cluster.state_dir(manager);
        let inspect =
            format!("swarmctl cluster snapshot inspect --state-dir {} saved", state_dir.display());
        for build in [Build::Old, Build::New] {
            self.hosts.shell(build, manager, &inspect).ok();
        }
    }

    /// Returns to the first revision and to the first backup, which replaces the tasks.
    pub fn check_oldest_revision_and_backup(mut self) {
        let script = "swarmctl stack rollback --to 1 shop
             first=$(swarmctl volume backup ls --quiet shop_data | head -n 1)
             swarmctl volume restore --yes --files-only --backup $first shop_data";
        self.hosts.shell(Build::New, "m1", script).ok();

        self.backup_number = 0;
        self.check_traffic("secret-1\n");
    }
}

/// Returns the lines that `swarmctl COMMAND` prints. Those that are not JSON become strings.
fn read(hosts: &Hosts, client: Build, manager: &str, command: &str) -> Result<Value, String> {
    // A context applies only if no host is specified.
    let prefix = if command.starts_with("--context") { "unset SWARM_HOST;" } else { "" };
    let output = hosts.shell(client, manager, &format!("{prefix} swarmctl {command}"));
    if output.code != Some(0) || output.stdout.trim().is_empty() {
        return Err(format!("{output:?}"));
    }

    let parse = |line: &str| serde_json::from_str(line).unwrap_or_else(|_| Value::from(line));
    Ok(output.stdout.lines().map(parse).collect())
}

/// Posts the password and `field` to the web UI of `manager`.
fn sign_in(hosts: &Hosts, manager: &str, field: &str) -> Result<(), String> {
    let url = format!("https://{}:8443", hosts.cluster.address(manager));
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--fail", "--insecure", "--noproxy", "*"]);
    curl.args(["--header", &format!("Origin: {url}"), "--header", "X-Swarm-Page: 1"]);
    curl.args(["--data", &format!("{field}&password={PASSWORD}"), &format!("{url}/login")]);

    let outcome = Outcome::run(&mut curl);
    if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
}
