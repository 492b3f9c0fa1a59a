//! The quickstart demo stack: nginx, three web tasks, and redis with a volume.

use std::collections::BTreeSet;
use std::process::Command;

use support::docker::DockerCli;
use support::{
    Cluster, Outcome, Target, binary, cases, eventually, fetch, get, under_load, workspace,
};

use crate::docs;

/// Loads the demo images on m1, building them from Debian packages if necessary.
fn load_images(cluster: &Cluster) {
    let dir = workspace().join("target/images/demo");
    let script = workspace().join("deploy/demo/images.sh");
    // Several tests build the images into the same directory.
    let mut build = Command::new("flock");
    build.arg(&script).arg("sh").arg(&script).arg(&dir).arg(binary("demo-web"));
    Outcome::run(&mut build).ok();
    for image in ["nginx", "redis", "web"] {
        let archive = dir.join(format!("{image}.tar"));
        cluster.shell("m1", &format!("swarmctl image load -q -i {}", archive.display())).ok();
    }
}

/// Returns the rest of the page line that starts with `key`.
fn field(page: &str, key: &str) -> String {
    let line = page.lines().find_map(|line| line.strip_prefix(key));
    line.unwrap_or_else(|| panic!("no {key:?} in {page:?}")).trim().to_owned()
}

fn visits(page: &str) -> u64 {
    let text = field(page, "visits: ");
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    digits.parse().unwrap_or_else(|_| panic!("{page}"))
}

#[test]
#[ignore = "needs root, curl, docker"]
fn demo_stack_runs() {
    let cluster = Cluster::new(3, 0);
    load_images(&cluster);

    cases!(cluster, [docker_deploys_and_removes_it, serves_page_and_keeps_counter, readme]);
}

#[test]
#[ignore = "needs root, runsc"]
fn demo_stack_runs_with_gvisor_and_updates_without_failed_requests() {
    let (_config, cluster) = crate::runtimes::node_with_gvisor();
    load_images(&cluster);
    let policy =
        "swarmctl stack policy set --runtime runsc --allow port=8080,domain=demo.test demo";
    cluster.shell("m1", policy).ok();

    deploy(&cluster);
    assert!(cluster.shell("m1", "swarmctl exec demo_nginx busybox dmesg").ok().contains("gVisor"));

    // nginx resolves the name `web`, and the web tasks resolve `redis`.
    let address = cluster.address("m1");
    let page = eventually("the page has a count", || match get(&address, 8080)? {
        page if page.contains("unknown") => Err(page),
        page => Ok(page),
    });
    assert!(visits(&page) > 0, "{page}");

    let targets = [Target { from: None, to: format!("{address}:8080").parse().unwrap() }];
    let update = "swarmctl service update -q --force --update-monitor 1ms demo_web";
    let (stats, outcome) = under_load(&targets, 20, || cluster.shell("m1", update));
    outcome.ok();
    assert!(stats.total() > 0 && stats.failed.is_empty(), "{stats}\n{:#?}", stats.failed);
}

fn docker_deploys_and_removes_it(cluster: &Cluster) {
    let docker = DockerCli::for_node(cluster, "m1");
    let dir = workspace().join("deploy/demo");

    // Older CLI releases reject a file without a version.
    let deploy = "(echo 'version: \"3.9\"'; cat compose.yaml) | docker stack deploy -c - demo";
    docker.shell(&format!("cd '{}' && {deploy}", dir.display())).ok();
    eventually("all services are running", || {
        let line = "docker stack services --format '{{.Name}} {{.Replicas}}' demo";
        match docker.shell(line).ok() {
            output if output == "demo_nginx 1/1\ndemo_redis 1/1\ndemo_web 3/3" => Ok(()),
            other => Err(other),
        }
    });

    let page = eventually("the page is served", || get(&cluster.address("m1"), 8080));
    assert!(page.contains("visits: "), "{page}");
    let log = docker.shell("docker service logs demo_web").ok();
    assert!(log.contains("listening on port 8000"), "{log}");

    docker.shell("docker stack rm demo").ok();
    eventually("all containers and networks are removed", || {
        let networks = docker.shell("docker network ls -q --filter name=demo").ok();
        match cluster.shim_pids() {
            shims if shims.is_empty() && networks.is_empty() => Ok(()),
            shims => Err(format!("{shims:?} {networks}")),
        }
    });
}

/// Deploys the stack as the quickstart does.
fn deploy(cluster: &Cluster) {
    let deploy = "swarmctl stack deploy -q -c deploy/demo/compose.yaml demo";
    Outcome::run(cluster.shell_command("m1", deploy).current_dir(workspace())).ok();
}

/// Runs last, because the README's commands kill a manager.
fn readme(cluster: &Cluster) {
    deploy(cluster);
    docs::run_readme(cluster);
}

fn serves_page_and_keeps_counter(cluster: &Cluster) {
    deploy(cluster);
    let services = "swarmctl stack services --format '{{.Name}} {{.Replicas}}' demo";
    let services = cluster.shell("m2", services).ok();
    assert_eq!(services, "demo_nginx 1/1\ndemo_redis 1/1\ndemo_web 3/3");
    assert_eq!(cluster.task_hosts("m1", "demo_web"), ["m1", "m2", "m3"]);
    let nginx_hosts = cluster.task_hosts("m1", "demo_nginx");
    let other = ["m1", "m2", "m3"].into_iter().find(|node| nginx_hosts != [*node]).unwrap();
    let address = cluster.address(other);
    let first =
        eventually("the page is served through a node without nginx", || get(&address, 8080));
    let mut serving_tasks = BTreeSet::from([field(&first, "task: ")]);
    let mut previous_visits = visits(&first);
    eventually("all three web tasks have served a request", || {
        let page = get(&address, 8080)?;
        assert!(visits(&page) > previous_visits, "{page}");
        previous_visits = visits(&page);
        serving_tasks.insert(field(&page, "task: "));
        if serving_tasks.len() == 3 { Ok(()) } else { Err(format!("{serving_tasks:?}")) }
    });
    let web: BTreeSet<String> =
        cluster.service_containers("demo_web").into_iter().map(|c| c.task).collect();
    assert_eq!(serving_tasks, web);
    for node in ["m1", "m2", "m3"] {
        let address = cluster.address(node);
        let page = eventually("the route is served", || fetch(&address, 80, "demo.test/"));
        assert!(web.contains(&field(&page, "task: ")), "{page}");
    }
    let https = format!(
        "swarmctl certificate ca | curl -fsS --noproxy '*' --cacert /dev/stdin \
         --resolve demo.test:443:{address} https://demo.test/"
    );
    assert!(visits(&cluster.shell("m2", &https).ok()) > previous_visits);
    let redis_hosts = cluster.task_hosts("m1", "demo_redis");
    let pin_to_node = format!(
        "swarmctl service update -q --force --constraint-add node.hostname=={} demo_redis",
        redis_hosts[0]
    );
    let old = cluster.service_containers("demo_redis");
    cluster.shell("m1", &pin_to_node).ok();
    let new = cluster.service_containers("demo_redis");
    assert_ne!(old[0].task, new[0].task, "the redis task should have been replaced");
    eventually("the counter continues from its previous value", || {
        let page = get(&address, 8080)?;
        if page.contains("unknown") {
            return Err(page);
        }
        assert!(visits(&page) > previous_visits, "{page}");
        Ok(())
    });
    let log = cluster.shell("m3", "swarmctl service logs demo_web").ok();
    assert!(log.contains("listening on port 8000"), "{log}");
    cluster.shell("m1", "swarmctl stack rm demo").ok();
    assert_eq!(cluster.shim_pids(), [0; 0]);
}
