//! Tests of the assessment. `docker-28.json` has the responses of Docker 28.5.2, without
//! timestamps, certificates, plugins and most of the tasks' specs. Its node `vm` runs:
//!
//! - `shop`: a stack with `web` on the network `edge`, and `db` with a volume and a secret.
//! - `proxy`: no replicas, the Docker socket, an assigned port and the network `edge`.
//! - `agent`: a global service on the host's network, with a templated volume.
//! - `seed`: a completed job.

use serde_json::{Value, json};
use swarm_api::{ComposeFile, ServiceSpec, TaskState, UpdateState};
use swarm_compose::LoadOptions;
use swarm_docker_types::wire::decode::decode;
use swarm_rpc::migration_finding::Kind;

use super::*;
use crate::snapshot::{SourceNode, SourceTask};

const VM: &str = "h4wsdb7olct4m99231rwcqz2n";

/// The recorded swarm with an idle second node, `two`, and a cluster on both hosts.
struct Fixture {
    snapshot: Snapshot,
    target: Target,
}

impl Fixture {
    fn new() -> Self {
        let json: Value = serde_json::from_str(include_str!("docker-28.json")).unwrap();
        let mut snapshot = Snapshot {
            cluster_id: "c1".into(),
            nodes: decode(json["nodes"].clone()).unwrap(),
            services: decode(json["services"].clone()).unwrap(),
            tasks: decode(json["tasks"].clone()).unwrap(),
            networks: decode(json["networks"].clone()).unwrap(),
            secrets: decode(json["secrets"].clone()).unwrap(),
            configs: decode(json["configs"].clone()).unwrap(),
        };
        let first = snapshot.nodes[0].clone();
        snapshot.nodes.push(SourceNode { id: "d2".into(), hostname: "two".into(), ..first });

        let hosts = [(VM, "n1", "vm"), ("d2", "n2", "second")].map(|(id, node_id, hostname)| {
            (id.to_owned(), TargetHost { node_id: node_id.into(), hostname: hostname.into() })
        });
        Self { snapshot, target: Target { hosts: Some(hosts.into()), ..Target::default() } }
    }

    fn service(&mut self, name: &str) -> &mut SourceService {
        self.snapshot.services.iter_mut().find(|service| service.name == name).unwrap()
    }

    fn template(&mut self, name: &str) -> &mut Value {
        &mut self.service(name).spec["TaskTemplate"]
    }

    fn mount(&mut self, name: &str, mount: Value) {
        self.template(name)["ContainerSpec"]["Mounts"] = json!([mount]);
    }

    fn task(&mut self, service: &str) -> &mut SourceTask {
        let id = self.service(service).id.clone();
        self.snapshot.tasks.iter_mut().find(|task| task.service_id == id).unwrap()
    }

    /// Adds a running task on the node `two`.
    fn add_task(&mut self, service: &str, slot: u64) -> &mut SourceTask {
        let task = SourceTask { slot, node_id: "d2".into(), ..self.task(service).clone() };
        self.snapshot.tasks.push(task);
        self.snapshot.tasks.last_mut().unwrap()
    }

    fn choose(&mut self, volume: &str, node: &str) {
        self.target.choices.volume_nodes = [(volume.into(), node.into())].into();
    }

    fn assess(&self) -> Assessment {
        assess(&self.snapshot, &self.target)
    }

    fn stack(&self, name: &str) -> AssessedStack {
        self.assess().stacks.into_iter().find(|stack| stack.plan.name == name).unwrap()
    }

    fn spec(&self, stack: &str, service: &str) -> ServiceSpec {
        let mut services = self.stack(stack).services.into_iter();
        services.find(|candidate| candidate.name == service).unwrap().spec.unwrap()
    }

    fn constraints(&self, service: &str) -> Vec<String> {
        self.spec("shop", service).task.unwrap().placement.unwrap().constraints
    }

    /// Returns the blockers of `shop`, one on each line.
    fn blockers(&self) -> String {
        lines(&self.stack("shop").plan.findings, Kind::Blocker)
    }
}

fn lines(findings: &[MigrationFinding], kind: Kind) -> String {
    let selected = findings.iter().filter(|finding| finding.kind() == kind);
    let lines: Vec<_> = selected.map(|item| format!("{}: {}", item.object, item.message)).collect();
    lines.join("\n")
}

fn names(assessment: &Assessment) -> Vec<&str> {
    assessment.stacks.iter().map(|stack| stack.plan.name.as_str()).collect()
}

#[test]
fn converts_recorded_swarm() {
    let mut fixture = Fixture::new();
    let assessment = fixture.assess();
    assert_eq!(names(&assessment), ["agent", "shop", "proxy"]);
    assert!(!assessment.is_blocked() && !assessment.stacks.iter().any(AssessedStack::is_blocked));
    assert!(lines(&assessment.findings, Kind::Difference).contains("service seed: has finished"));
    assert!(lines(&assessment.findings, Kind::Difference).contains("carry no multicast"));

    let shop = fixture.stack("shop");
    assert_eq!(shop.plan.volumes, ["shop_data@vm"]);
    assert_eq!(shop.plan.stopped_services, ["shop_db"]);
    assert_eq!(shop.plan.linked_stacks, ["proxy"]);
    assert_eq!((shop.volumes[0].node_id.as_str(), shop.volumes[0].is_per_node), ("n1", false));
    assert_eq!(shop.secrets[0].docker_id, fixture.snapshot.secrets[0].id);
    assert_eq!(shop.configs[0].data, b"listen=80\n");
    assert_eq!([shop.services[0].is_shared, shop.services[1].is_shared], [false, true]);
    let stored: Value = serde_json::from_str(&shop.services[0].docker_spec).unwrap();
    assert_eq!(stored, fixture.service("shop_db").spec);

    let db = fixture.spec("shop", "shop_db");
    let secret = &db.container().unwrap().secrets[0];
    assert_eq!((secret.secret_id.as_str(), secret.secret_name.as_str()), ("", "shop_key"));
    assert_eq!(db.networks()[0].target, "shop_default");
    assert_eq!(fixture.spec("proxy", "proxy").ports()[0].published, 30000);
    assert!(fixture.stack("proxy").plan.stopped_services.is_empty());
    assert_eq!(fixture.spec("agent", "agent").networks()[0].target, "host");
    assert!(fixture.stack("agent").networks.is_empty());
}

#[test]
fn networks_keep_only_what_their_creator_specified() {
    let mut fixture = Fixture::new();
    let [edge, default] = &fixture.stack("shop").networks[..] else { panic!() };
    assert_eq!(edge.ipam[0].subnet, "10.9.0.0/24");
    assert_eq!(edge.driver_opts, [("encrypted".into(), "true".into())].into());
    assert!(default.ipam.is_empty() && default.driver_opts.is_empty());

    let [shared] = &fixture.assess().shared_networks[..] else { panic!() };
    assert_eq!((&shared.spec, shared.stacks.join(" ")), (edge, "proxy shop".into()));

    fixture.snapshot.networks[1].attachable = true;
    assert!(fixture.stack("shop").services[0].is_shared);
    fixture.snapshot.networks[1].driver = "weave".into();
    assert_eq!(fixture.blockers(), "network shop_default: driver weave is not supported");
}

#[test]
fn stacks_without_downtime_move_first() {
    let mut fixture = Fixture::new();
    fixture.mount("shop_db", json!({"Type": "tmpfs", "Target": "/data"}));
    // The host's network alone makes a service stop.
    fixture.mount("agent", json!({"Type": "tmpfs", "Target": "/data"}));
    assert_eq!(names(&fixture.assess()), ["shop", "agent", "proxy"]);
}

#[test]
fn unsupported_and_unknown_options_block_only_their_stack() {
    let container = |fields| json!({"ContainerSpec": fields});
    let cases = [
        (json!({"Runtime": "plugin"}), "runtime plugin"),
        (json!({"LogDriver": {"Name": "awslogs"}}), "awslogs"),
        (json!({"Added": [{"Later": 1}]}), "TaskTemplate.Added[0].Later is not supported"),
        (container(json!({"Privileges": {"CredentialSpec": {"File": "a"}}})), "CredentialSpec"),
        (container(json!({"Mounts": [{"Type": "cluster", "Target": "/a"}]})), "type cluster"),
        (container(json!({"StopSignal": "SIGNONE"})), "unknown stop signal"),
    ];

    for (fields, expected) in cases {
        let mut fixture = Fixture::new();
        for (key, value) in fields.as_object().unwrap() {
            fixture.template("shop_web")[key] = value.clone();
        }
        assert!(fixture.blockers().contains(expected), "{}", fixture.blockers());
        assert!(!fixture.stack("proxy").is_blocked());
    }
}

#[test]
fn updates_and_running_jobs_block() {
    let mut fixture = Fixture::new();
    fixture.service("shop_web").update_state = Some(UpdateState::Updating);
    fixture.task("seed").state = TaskState::Running;
    assert_eq!(fixture.blockers(), "service shop_web: an update is in progress on Docker");
    assert!(fixture.stack("seed").is_blocked());
}

#[test]
fn completed_service_that_is_not_restarted_stays() {
    let mut fixture = Fixture::new();
    fixture.template("shop_web")["RestartPolicy"] = json!({"Condition": "none"});
    assert_eq!(fixture.stack("shop").plan.services, ["shop_db", "shop_web"]);
    fixture.task("shop_web").state = TaskState::Complete;
    assert_eq!(fixture.stack("shop").plan.services, ["shop_db"]);
}

#[test]
fn templated_secret_must_exist_here() {
    let mut fixture = Fixture::new();
    fixture.snapshot.secrets[0].spec["Templating"] = json!({"Name": "golang"});
    assert!(fixture.blockers().starts_with("secret shop_key: is a template"));
    fixture.target.existing_secrets.insert("shop_key".into());
    assert_eq!(fixture.blockers(), "");
}

#[test]
fn constraints_select_the_same_hosts() {
    let mut fixture = Fixture::new();
    let pin = format!("node.id=={VM}");
    fixture.service("shop_db").spec["Labels"][label::PIN] = json!(pin);
    fixture.template("shop_db")["Placement"]["Constraints"] =
        json!(["node.id == d2", "node.hostname!=two", "node.labels.a == b", pin]);
    let expected = ["node.id==n2", "node.hostname!=second", "node.labels.a == b"];
    assert_eq!(fixture.constraints("shop_db"), expected);
    assert!(!fixture.spec("shop", "shop_db").annotations.unwrap().labels.contains_key(label::PIN));

    fixture.target.hosts.as_mut().unwrap().remove("d2");
    assert!(
        fixture
            .blockers()
            .contains("node.id == d2: the host is not a responding node of this cluster")
    );
    fixture.target.hosts = None;
    assert_eq!(fixture.constraints("shop_db")[0], "node.hostname==two");
}

#[test]
fn services_of_the_migration_are_omitted() {
    let mut fixture = Fixture::new();
    fixture.service("agent").spec["Labels"][label::ROLE] = label::ROLE_GATEWAY.into();
    fixture.service("shop_web").spec["Labels"][label::STATE] = "placeholder".into();
    let assessment = fixture.assess();
    assert_eq!(names(&assessment), ["proxy"]);
    assert_eq!(assessment.stacks[0].plan.linked_stacks, ["shop"]);
    assert!(lines(&assessment.findings, Kind::Difference).contains("stack shop: has already"));
}

#[test]
fn volume_comes_from_the_running_task() {
    let mut fixture = Fixture::new();
    let old = fixture.add_task("shop_db", 1);
    (old.state, old.desired_state) = (TaskState::Shutdown, TaskState::Shutdown);
    assert_eq!(fixture.stack("shop").plan.volumes, ["shop_data@vm"]);

    fixture.choose("shop_data", "two");
    assert!(fixture.blockers().contains("selects two, but running tasks use it on vm"));
    fixture.choose("shop_data", "three");
    assert!(fixture.blockers().contains("is not a Docker node"));
    fixture.choose("typo", "vm");
    assert!(fixture.assess().is_blocked());
}

#[test]
fn volume_without_a_running_writer_needs_a_choice() {
    let mut fixture = Fixture::new();
    fixture.task("shop_db").state = TaskState::Failed;
    assert!(fixture.blockers().starts_with("volume shop_data: no running task"));

    fixture.mount(
        "shop_web",
        json!({"Type": "volume", "Source": "shop_data", "Target": "/d", "ReadOnly": true}),
    );
    assert!(fixture.blockers().starts_with("volume shop_data: no running task"));

    fixture.choose("shop_data", "two");
    assert_eq!(fixture.blockers(), "");
    assert_eq!(fixture.stack("shop").plan.volumes, ["shop_data@two"]);
    assert_eq!(fixture.stack("shop").plan.stopped_services, ["shop_db", "shop_web"]);
}

#[test]
fn replicas_need_a_volume_for_each_slot_or_a_choice() {
    let mut fixture = Fixture::new();
    fixture.service("shop_db").spec["Mode"]["Replicated"]["Replicas"] = 2.into();
    fixture.add_task("shop_db", 2);
    assert_eq!(fixture.blockers(), "volume shop_data: replicas use separate copies on two, vm");
    fixture.choose("shop_data", "d2");
    assert_eq!(fixture.stack("shop").plan.volumes, ["shop_data@two"]);
    let spec = fixture.spec("shop", "shop_db");
    assert_eq!(spec.container().unwrap().mounts[0].volume_labels["swarm.sharing"], "all");

    fixture.target.choices = MigrationChoices::default();
    fixture.mount(
        "shop_db",
        json!({"Type": "volume", "Source": "data{{.Task.Slot}}", "Target": "/d"}),
    );
    assert_eq!(fixture.stack("shop").plan.volumes, ["data1@vm", "data2@two"]);
    assert_eq!(fixture.blockers(), "");

    fixture.task("shop_db").slot = 3;
    assert!(fixture.blockers().contains("volume data3: belongs to slot 3"));
    fixture
        .mount("shop_db", json!({"Type": "volume", "Source": "data{{.Node.ID}}", "Target": "/d"}));
    assert!(fixture.blockers().contains("can differ here"));
}

#[test]
fn global_service_has_a_volume_on_each_node() {
    let mut fixture = Fixture::new();
    fixture.add_task("agent", 0);
    let agent = fixture.stack("agent");
    assert_eq!(agent.plan.volumes, ["state-agent@two", "state-agent@vm"]);
    assert!(agent.volumes.iter().all(|volume| volume.is_per_node) && !agent.is_blocked());

    fixture.task("agent").state = TaskState::Starting;
    assert!(fixture.stack("agent").is_blocked());
}

#[test]
fn services_on_different_nodes_keep_their_copies() {
    let mut fixture = Fixture::new();
    fixture.mount("shop_web", json!({"Type": "volume", "Source": "shop_data", "Target": "/d"}));
    fixture.task("shop_web").node_id = "d2".into();
    let [two, vm] = &fixture.stack("shop").volumes[..] else { panic!() };
    assert!(two.is_per_node && two.services == ["shop_web"] && vm.services == ["shop_db"]);
    assert_eq!(fixture.constraints("shop_web"), ["node.id==n2"]);
    assert_eq!(fixture.constraints("shop_db"), ["node.id==n1"]);
}

#[test]
fn volume_of_two_stacks_blocks_both() {
    let mut fixture = Fixture::new();
    fixture.mount(
        "agent",
        json!({"Type": "volume", "Source": "shop_data", "Target": "/d", "ReadOnly": true}),
    );
    assert!(fixture.blockers().starts_with("volume shop_data: is used by stacks agent, shop"));
    assert!(fixture.stack("agent").is_blocked());
}

#[test]
fn other_storage_makes_a_writer_but_is_not_copied() {
    let mut fixture = Fixture::new();
    let nfs = json!({"DriverConfig": {"Options": {"type": "nfs", "o": "addr=a", "device": ":/"}}});
    fixture.mount(
        "shop_db",
        json!({"Type": "volume", "Source": "nfs", "Target": "/d", "VolumeOptions": nfs}),
    );
    fixture.mount("shop_web", json!({"Type": "bind", "Source": "/srv", "Target": "/d"}));
    let shop = fixture.stack("shop");
    assert!(shop.volumes.is_empty() && !shop.is_blocked());
    assert_eq!(shop.plan.stopped_services, ["shop_db", "shop_web"]);
    assert_eq!(fixture.constraints("shop_web"), ["node.id==n1"]);
    assert!(fixture.constraints("shop_db").is_empty());
}

#[test]
fn unreachable_node_blocks_the_stacks_that_need_it() {
    let mut fixture = Fixture::new();
    fixture.snapshot.nodes[1].is_ready = false;
    fixture.add_task("shop_web", 1).desired_state = TaskState::Shutdown;
    assert_eq!(fixture.blockers(), "");

    fixture.add_task("shop_db", 1).desired_state = TaskState::Shutdown;
    let expected = "node two: is down, and a task of service shop_db may still write there";
    assert!(fixture.blockers().contains(expected));

    let mut fixture = Fixture::new();
    fixture.target.hosts.as_mut().unwrap().remove(VM);
    let expected = "node vm: is not a responding node of this cluster, and has volume shop_data";
    assert_eq!(fixture.blockers(), expected);
    assert!(!fixture.stack("proxy").is_blocked());
}

fn comments(stack: &AssessedStack) -> Vec<String> {
    let text = stack.to_plan().compose_file;
    text.lines().filter(|line| line.starts_with('#')).skip(1).map(str::to_owned).collect()
}

#[test]
fn compose_file_loads_as_the_same_specs() {
    let shop = Fixture::new().stack("shop");
    assert_eq!(comments(&shop), [""; 0]);

    let text = shop.to_plan().compose_file;
    let file = ComposeFile { name: "compose.yaml".into(), text, ..ComposeFile::default() };
    let options = LoadOptions { name: Some("shop".into()), ..LoadOptions::from_sources(&[file]) };
    let loaded = swarm_compose::load(&options).unwrap();
    assert_eq!(loaded.services.len(), 2);
    for (loaded, migrated) in loaded.services.iter().zip(&shop.services) {
        let changes = swarm_spec::spec_diff::diff(migrated.spec.as_ref().unwrap(), &loaded.spec);
        let mut paths: Vec<&str> = changes.iter().map(|change| change.path.as_str()).collect();
        // The loader lists the service's key as the first alias.
        paths.retain(|path| !path.ends_with(".aliases"));
        assert_eq!(paths, ["annotations.labels.com.docker.stack.image"]);
    }

    assert!(loaded.secrets[0].external && loaded.configs[0].external);
    let networks: Vec<_> =
        loaded.networks.iter().map(|item| (&*item.name, item.external)).collect();
    assert_eq!(networks, [("shop_default", false), ("edge", true)]);
}

#[test]
fn selinux_labels_are_reported() {
    let mut fixture = Fixture::new();
    let differences =
        |fixture: &Fixture| lines(&fixture.stack("shop").plan.findings, Kind::Difference);
    assert!(!differences(&fixture).contains("SELinux"));

    fixture.template("shop_db")["ContainerSpec"]["Privileges"]["SELinuxContext"] =
        json!({"Type": "db_t"});
    assert!(differences(&fixture).contains("service shop_db: its SELinux labels are dropped"));
}

#[test]
fn compose_file_lists_what_it_cannot_express() {
    let mut fixture = Fixture::new();
    let rename = "# This file creates service agent_agent: remove agent first.";
    assert_eq!(comments(&fixture.stack("agent")), [rename]);

    fixture.template("shop_db")["ContainerSpec"]["Privileges"]["SELinuxContext"] =
        json!({"Disable": true});
    let note = "# Not expressed for shop_db: task.container.privileges.selinux_disabled";
    assert_eq!(comments(&fixture.stack("shop")), [note]);
}
