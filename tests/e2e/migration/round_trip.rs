//! Five stacks move to the cluster one at a time, return to Docker, and move again.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;

use support::{
    REGISTRY_ADDR, Registry, Target, eventually, fetch, get, postgres, traefik, under_load,
    under_route_load,
};

use super::assert_contains;
use super::database::Database;
use super::hosts::{HOSTS, Hosts, ImageStore, Side, output_of};

/// In this order, each stack has to reach another one across the clusters at some point.
const STACKS: [&str; 5] = ["web", "db", "agent", "edge", "client"];
const WEB_HOSTS: [&str; 2] = ["m2", "m3"];
const REQUESTS_PER_SECOND: u32 = 20;
/// The start of the secret, which is followed by every value of a byte.
const SECRET_PREFIX: &str = "plaintext-of-the-migrated-secret!";

#[test]
#[ignore = "needs root, docker, docker-engine, docker-registry, iptables, postgresql, traefik"]
fn from_the_classic_image_store() {
    round_trip(ImageStore::Classic);
}

#[test]
#[ignore = "needs root, docker, docker-engine, docker-registry, iptables, postgresql, traefik"]
fn from_the_containerd_image_store() {
    round_trip(ImageStore::Containerd);
}

fn round_trip(image_store: ImageStore) {
    let hosts = Hosts::start(image_store, &[]);
    let mut stacks = Stacks::deploy(&hosts);
    stacks.check();

    let inventory = hosts.docker_inventory();
    plans_without_a_cluster(&hosts);
    hosts.form_cluster("worker");
    plans_in_the_cluster(&hosts);
    assert_eq!(hosts.docker_inventory(), inventory);
    stacks.check();
    image_with_digest_moves_without_its_registry(&hosts);

    for destination in [Side::Cluster, Side::Docker] {
        for stack in STACKS {
            stacks.move_one(stack, destination);
            stacks.check();
        }
    }

    stacks.database.with_single_server(|| drop(hosts.migrate("apply").ok()));
    stacks.sides = STACKS.map(|stack| (stack, Side::Cluster)).into();
    stacks.check();

    finishes(&hosts);
    stacks.check();
    written_compose_files_can_be_deployed(&hosts);
    secret_is_in_no_file(&hosts);
}

/// The stacks, and the side on which each one is expected to run.
struct Stacks<'a> {
    hosts: &'a Hosts,
    database: Database<'a>,
    sides: BTreeMap<&'static str, Side>,
    /// The number of times that each task of `agent` has started, at least.
    agent_starts: usize,
}

impl<'a> Stacks<'a> {
    fn deploy(hosts: &'a Hosts) -> Self {
        let database = Database::deploy(hosts);
        create_stale_volume(hosts);

        hosts.load_image(&traefik(), &["m1"]);
        hosts.deploy("edge", include_str!("stacks/edge.yaml"));
        deploy_web(hosts);
        hosts.deploy("agent", include_str!("stacks/agent.yaml"));

        let sides = STACKS.map(|stack| (stack, Side::Docker)).into();
        Self { hosts, database, sides, agent_starts: 1 }
    }

    fn move_one(&mut self, stack: &'static str, destination: Side) {
        match stack {
            "web" | "edge" => move_under_load(self.hosts, stack, destination),
            "db" => drop(self.database.move_to(destination)),
            _ => self.hosts.move_stack(stack, destination),
        }

        self.sides.insert(stack, destination);
        self.agent_starts += usize::from(stack == "agent");
    }

    fn check(&self) {
        self.database.check_rows(self.sides["db"]);
        self.check_names();
        self.check_web();
        self.check_agent();
    }

    fn check_names(&self) {
        let from_client = "get=\"busybox timeout 5 busybox wget -qO-\"
            $get http://web_app:8000 http://app:8000 &&
            $get --header Host:web.test http://traefik &&
            pg_isready -q -h db_postgres";
        let pages = eventually("the client reaches the other stacks", || {
            output_of(self.hosts.exec(self.sides["client"], "m1", "client_writer", from_client))
        });
        assert_eq!(pages, "image\nimage\nimage");

        let from_web = "timeout 5 wget -qO- --header Host:web.test http://edge_traefik &&
            nc -w 5 postgres 5432 -e true";
        for host in WEB_HOSTS {
            let page = self.hosts.exec(self.sides["web"], host, "web_app", from_web).ok();
            assert_eq!(page, "image");
        }
    }

    fn check_web(&self) {
        let cluster = &self.hosts.cluster;
        assert_eq!(fetch(&cluster.address("m1"), 80, "web.test/page.html").unwrap(), "config");

        let digest = self.hosts.run("sha256sum < key.bin").ok();
        for host in WEB_HOSTS {
            assert_eq!(get(&cluster.address(host), 8080).unwrap(), "image\n");

            let script = "sha256sum < /run/secrets/key";
            assert_eq!(self.hosts.exec(self.sides["web"], host, "web_app", script).ok(), digest);
        }
    }

    /// Each node must have kept its own volume, with the lines that either side has appended.
    fn check_agent(&self) {
        for host in HOSTS {
            let starts = get(&self.hosts.cluster.address(host), 9100).unwrap();
            assert!(starts.lines().all(|node| node == host), "{host}: {starts}");
            assert!(starts.lines().count() >= self.agent_starts, "{host}: {starts}");
        }
    }
}

/// Leaves a volume with the database's name on m3, and lets both schedulers choose that node.
fn create_stale_volume(hosts: &Hosts) {
    hosts.load_image(&postgres(), &["m3"]);
    hosts
        .run_on("m3", "docker run --rm --network none -v db_data:/data busybox touch /data/stale")
        .ok();
    hosts.run("docker node update --label-add database=true m3").ok();
}

fn deploy_web(hosts: &Hosts) {
    let build = "docker run --name base --network none busybox sh -c 'mkdir /www; echo image > /www/index.html'
        docker commit base web:local
        docker rm base
        docker save -o web.tar web:local";
    hosts.run_on("m2", build).ok();
    hosts.load_image(&hosts.work_dir().join("web.tar"), &["m3"]);

    let secret: Vec<u8> =
        SECRET_PREFIX.bytes().chain((0..=u8::MAX).cycle().take(100_000)).collect();
    fs::write(hosts.work_dir().join("key.bin"), secret).unwrap();
    fs::write(hosts.work_dir().join("page.html"), "config").unwrap();

    for host in WEB_HOSTS {
        hosts.run(&format!("docker node update --label-add tier=web {host}")).ok();
    }
    hosts.deploy("web", include_str!("stacks/web.yaml"));
}

/// Moves a stack during requests to the published port of `web`, and to its route in Traefik.
fn move_under_load(hosts: &Hosts, stack: &str, destination: Side) {
    let address = |host| hosts.cluster.address(host);
    let ports = WEB_HOSTS.map(|host| Target {
        from: None,
        to: SocketAddr::new(address(host).parse().unwrap(), 8080),
    });

    let (direct, (routed, ())) = under_load(&ports, REQUESTS_PER_SECOND, || {
        under_route_load(&[address("m1")], "web.test", REQUESTS_PER_SECOND, || {
            hosts.move_stack(stack, destination);
        })
    });

    eprintln!("published port: {direct}\nTraefik: {routed}");
    assert!(direct.total() > 0 && direct.failed.is_empty(), "{:#?}", direct.failed);

    // Traefik polls for the addresses of tasks, so it can miss one, as in any update on Docker.
    assert!(routed.failed.len() * 10 < routed.total(), "{:#?}", routed.failed);
}

fn plans_without_a_cluster(hosts: &Hosts) {
    check_plan(&hosts.migrate(&format!("plan --from {}", hosts.dockerd_url("m1"))).ok());
}

fn plans_in_the_cluster(hosts: &Hosts) {
    let plan = hosts.migrate("plan --write-compose compose").ok();
    eprintln!("{plan}");
    check_plan(&plan);

    let objects = "swarmctl service ls -q; swarmctl secret ls -q; swarmctl volume ls -q";
    assert_eq!(hosts.run(objects).ok(), "");
}

fn check_plan(plan: &str) {
    for expected in [
        "Services: edge_traefik",
        "Secrets: web_key",
        "Configs: web_page",
        "db_data@m2",
        "agent_state@m1",
        "agent_state@m2",
        "agent_state@m3",
        "Expected downtime: shutdown and startup of db_postgres",
        "Expected downtime: none",
    ] {
        assert_contains(plan, expected);
    }
    assert!(!plan.contains("db_data@m3"), "{plan}");
}

/// Docker normally pins the digest that a registry has reported, which `docker save` can lose.
fn image_with_digest_moves_without_its_registry(hosts: &Hosts) {
    let registry = Registry::start(&hosts.cluster, "m2");
    let create = format!(
        "docker tag web:local {REGISTRY_ADDR}/pinned:1
        digest=$(docker push {REGISTRY_ADDR}/pinned:1 | grep -o 'sha256:[0-9a-f]*' | tail -n 1)
        DOCKER_HOST={} timeout 60 docker service create -q --name pinned --no-resolve-image \
            --constraint node.hostname==m2 --stop-signal KILL {REGISTRY_ADDR}/pinned:1@$digest sleep 10000",
        hosts.dockerd_url("m1")
    );
    hosts.run_on("m2", &create).ok();
    drop(registry);

    for destination in [Side::Cluster, Side::Docker] {
        hosts.move_stack("pinned", destination);
        assert_eq!(hosts.exec(destination, "m2", "pinned", "cat /www/index.html").ok(), "image");
    }
    hosts.run("docker service rm pinned").ok();
}

fn finishes(hosts: &Hosts) {
    assert_contains(&hosts.migrate("finish --yes").ok(), "db_data@m2");

    assert_eq!(hosts.run("docker service ls -q").ok(), "");
    let services = hosts.run("swarmctl service ls --format '{{.Name}}' | sort | xargs").ok();
    assert_eq!(services, "agent_agent client_writer db_postgres edge_traefik web_app");
    hosts.run_on("m2", "docker volume inspect db_data").ok();
    hosts.migrate("undo db").failure();

    for host in HOSTS {
        hosts.run_on(host, "docker swarm leave --force").ok();
        hosts.kill_dockerd(host);
    }
}

fn written_compose_files_can_be_deployed(hosts: &Hosts) {
    // No registry has the images, and only other nodes have that of `web`.
    let deploy = "swarmctl stack deploy --dry-run --resolve-image changed";
    for stack in STACKS {
        let command = format!("{deploy} -c compose/compose.{stack}.yaml {stack}");
        eprintln!("{}", hosts.run(&command).ok());
    }
}

/// Searches the state and the logs of both daemons on all hosts, and the written Compose files.
fn secret_is_in_no_file(hosts: &Hosts) {
    let search = format!(
        "encoded=$(printf %s '{SECRET_PREFIX}' | base64)
        grep -rlaF -D skip -e '{SECRET_PREFIX}' -e \"$encoded\" ../m1 ../m2 ../m3 . || true"
    );
    assert_eq!(hosts.run(&search).ok(), "./key.bin");
}
