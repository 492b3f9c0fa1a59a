//! Differential tests against a real Docker Engine. Generated container, network and volume
//! configurations are sent to both engines, which must accept the same ones and return the same
//! normalized `inspect` output. Generated images must have the same files in both, and a service
//! that Docker rejects must be rejected. A pull that Docker completes must complete, and a route must
//! forward what nginx or Traefik forwards. The scripts in `differential/` describe their comparisons.

mod generator;
mod normalize;

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};
use support::docker::{Docker, ReferenceEngine};
use support::{Cluster, Outcome, busybox, find_tool, workspace};

use self::generator::Options;
use self::normalize::differences;

/// Number of random combinations for each object type, in addition to one configuration for each
/// option.
const COMBINATIONS: usize = 60;

/// Number of generated images, unless `SWARM_DIFFERENTIAL_IMAGES` has another.
const IMAGES: &str = "200";
/// Number of generated exchanges, unless `SWARM_DIFFERENTIAL_REQUESTS` has another.
const REQUESTS: &str = "2000";

/// An object type of the API.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Container,
    Network,
    Volume,
}

impl Kind {
    fn collection(self) -> &'static str {
        match self {
            Self::Container => "containers",
            Self::Network => "networks",
            Self::Volume => "volumes",
        }
    }

    /// Returns the smallest valid configuration.
    fn base(self) -> Value {
        match self {
            Self::Container => json!({"Image": "configured"}),
            Self::Network | Self::Volume => json!({"Name": "subject"}),
        }
    }
}

/// The result of a create request.
#[derive(Debug)]
enum Creation {
    /// The `inspect` output of the object.
    Accepted(Value),
    Rejected {
        status: u16,
        body: Value,
    },
}

/// Creates, inspects and removes an object.
fn create(docker: &Docker, kind: Kind, config: &Value) -> Creation {
    let collection = kind.collection();
    let response = docker.post(&format!("/{collection}/create?name=subject"), config).unwrap();
    if response.status != 201 {
        return Creation::Rejected { status: response.status, body: response.body };
    }
    let id = response.body["Id"].as_str().or(response.body["Name"].as_str()).unwrap();
    let suffix = if matches!(kind, Kind::Container) { "/json" } else { "" };
    let object = docker.get(&format!("/{collection}/{id}{suffix}")).unwrap().body;
    let removal = docker.delete(&format!("/{collection}/{id}?v=1")).unwrap();
    assert_eq!(removal.status, 204, "{config}: {removal:?}");
    Creation::Accepted(object)
}

/// Creates the objects that the options refer to, and an image that sets every inheritable field.
fn create_fixtures(docker: &Docker) {
    let image = json!({
        "Cmd": ["from-image"], "Entrypoint": ["echo"], "Env": ["A=image", "B=image"],
        "Labels": {"a": "image", "b": "image"}, "ExposedPorts": {"81/tcp": {}},
        "Volumes": {"/image-volume": {}}, "WorkingDir": "/tmp", "User": "0:0",
        "StopSignal": "SIGINT", "Healthcheck": {"Test": ["CMD", "true"], "Retries": 7},
    });
    let peer =
        json!({"Image": "busybox", "Cmd": ["true"], "HostConfig": {"Binds": ["peer:/peer"]}});
    let network = json!({"Name": "custom", "IPAM": {"Config": [{"Subnet": "10.90.0.0/24"}]}});
    for (path, body) in [
        ("/containers/create?name=peer", peer),
        ("/commit?container=peer&repo=configured", image),
        ("/networks/create", network),
        ("/networks/create", json!({"Name": "second"})),
    ] {
        let response = docker.post(path, &body).unwrap();
        assert_eq!(response.status, 201, "{path}: {response:?}");
    }
}

fn start_swarmd() -> (Cluster, Docker) {
    let cluster = Cluster::unjoined(1);
    cluster.load_busybox("m1");
    let docker = Docker::new(&cluster.docker_socket("m1"));
    create_fixtures(&docker);
    (cluster, docker)
}

/// Describes how our result differs from the expected one. Docker reports many validation errors
/// with status 500, for which any error status is equivalent.
fn compare(kind: Kind, config: &Value, expected: &Creation, actual: &Creation) -> Vec<String> {
    match (expected, actual) {
        (Creation::Accepted(expected), Creation::Accepted(actual)) => {
            differences(kind, config, expected, actual)
        }
        (Creation::Rejected { status: wanted, .. }, Creation::Rejected { status, .. })
            if wanted == status || *wanted == 500 =>
        {
            Vec::new()
        }
        // The following two differences are listed in `docs/reference/docker-differences.md`.
        (Creation::Accepted(_), Creation::Rejected { status: 400, .. })
            if config["Volumes"]["/"].is_object() =>
        {
            Vec::new()
        }
        (Creation::Rejected { .. }, Creation::Accepted(_))
            if config["HostConfig"]["LogConfig"]["Type"] == "local"
                && config["HostConfig"]["LogConfig"]["Config"]["labels"].is_string() =>
        {
            Vec::new()
        }
        _ => vec![format!("expected {}, got {}", summary(expected), summary(actual))],
    }
}

fn summary(creation: &Creation) -> String {
    match creation {
        Creation::Accepted(_) => "201".to_owned(),
        Creation::Rejected { status, body } => format!("{status} {}", body["message"]),
    }
}

/// Checks each option, and then combinations of the options that passed. `check` returns whether
/// the configuration was accepted, and the differences. Returns each distinct difference with the
/// first configuration that showed it.
fn check_all(kind: Kind, check: impl Fn(&Value) -> (bool, Vec<String>)) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut failures = Vec::new();
    let mut passes = |config: &Value| {
        let (is_accepted, found) = check(config);
        let passed = is_accepted && found.is_empty();
        let new: Vec<String> = found.into_iter().filter(|line| seen.insert(line.clone())).collect();
        if !new.is_empty() {
            failures.push(format!("{config}\n    {}", new.join("\n    ")));
        }
        passed
    };
    let mut options = Options::load(kind);
    options.retain(&mut passes);
    if options.count() == 0 {
        failures.push(format!("no {kind:?} option passed"));
        return failures;
    }
    for config in options.combinations().take(COMBINATIONS) {
        passes(&config);
    }
    failures
}

#[test]
#[ignore = "needs root, docker, docker-engine"]
fn generated_configurations_match_docker() {
    let reference = ReferenceEngine::start();
    reference.cli(&["load", "-i", &busybox().display().to_string()]).ok();
    let theirs = reference.client();
    create_fixtures(&theirs);
    let (_cluster, ours) = start_swarmd();
    let failures = [Kind::Container, Kind::Network, Kind::Volume].map(|kind| {
        check_all(kind, |config| {
            let (expected, actual) = std::thread::scope(|scope| {
                let expected = scope.spawn(|| create(&theirs, kind, config));
                let actual = create(&ours, kind, config);
                (expected.join().unwrap(), actual)
            });
            let found = compare(kind, config, &expected, &actual);
            (matches!((expected, actual), (Creation::Accepted(_), Creation::Accepted(_))), found)
        })
    });
    let failures = failures.concat();
    assert!(failures.is_empty(), "{} differ:\n{}", failures.len(), failures.join("\n"));
}

#[test]
#[ignore = "needs root, docker-engine, python3, busybox, bsdtar, buildah, skopeo, umoci"]
fn generated_images_have_the_same_files_as_in_docker() {
    let reference = ReferenceEngine::start();
    let cluster = Cluster::unjoined(1);

    let mut command = script("images.py");
    command.arg(reference.socket()).arg(cluster.docker_socket("m1"));
    command.args(seed_range("SWARM_DIFFERENTIAL_IMAGES", IMAGES));
    println!("{}", Outcome::run(&mut command).ok());
}

#[test]
#[ignore = "needs root, docker-engine, python3"]
fn copy_and_add_build_the_same_files_as_in_docker() {
    let reference = ReferenceEngine::start();
    let cluster = Cluster::unjoined(1);

    // A step of 1 runs all combinations. 7 varies both the destination and the existing file.
    let step = std::env::var("SWARM_DIFFERENTIAL_COPY_STEP").unwrap_or_else(|_| "7".to_owned());
    let mut command = script("copies.py");
    command.arg(reference.socket()).arg(cluster.docker_socket("m1")).arg(step);
    println!("{}", Outcome::run(&mut command).ok());
}

#[test]
#[ignore = "needs root, docker-engine, python3"]
fn pulls_survive_the_registry_faults_that_docker_survives() {
    let reference = ReferenceEngine::start();
    let cluster = Cluster::unjoined(1);

    let mut command = script("registries.py");
    command.arg(reference.socket()).arg(cluster.docker_socket("m1"));
    println!("{}", Outcome::run(&mut command).ok());
}

#[test]
#[ignore = "needs root, curl, proxy-peers, python3, traefik"]
fn routes_forward_what_nginx_or_traefik_forwards() {
    let cluster = Cluster::with_busybox(1, 0);
    // The script opens the task's port from outside, and must receive only its own requests.
    cluster
        .create_idle("app", "--container-label swarm.ready-path=none --route http://app.test:8080");
    let task = cluster.wait_container("app", "m1");

    let mut command = script("proxies.py");
    command.arg(find_tool("proxy-peers/usr/sbin/nginx")).arg(find_tool("traefik"));
    command.arg(cluster.docker_socket("m1")).arg(task.pid.to_string());
    command.args(seed_range("SWARM_DIFFERENTIAL_REQUESTS", REQUESTS));
    println!("{}", Outcome::run(&mut command).ok());
}

/// Returns the command for a script. Its mounts end with it, and the programs that it
/// starts have no route to other hosts.
fn script(name: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net", "python3", "-B"]);
    command.arg(workspace().join("tests/e2e/differential").join(name));
    command
}

/// Returns the number of cases from the environment variable `count`, and the first seed.
fn seed_range(count: &str, default: &str) -> [String; 2] {
    let read = |name: &str, default: &str| std::env::var(name).unwrap_or_else(|_| default.into());
    [read(count, default), read("SWARM_DIFFERENTIAL_SEED", "0")]
}

/// Creates and removes a service without tasks. Returns whether it was accepted.
fn accepts_service(docker: &Docker, changes: &Value) -> bool {
    let mut spec = json!({
        "Name": "subject",
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}},
        "Mode": {"Replicated": {"Replicas": 0}},
    });
    for (pointer, value) in changes.as_object().unwrap() {
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        spec.pointer_mut(parent).unwrap()[field] = value.clone();
    }

    let response = docker.post("/services/create", &spec).unwrap();
    let Some(id) = response.body["ID"].as_str() else { return false };
    docker.delete(&format!("/services/{id}")).unwrap();
    true
}

#[test]
#[ignore = "needs root, docker-engine"]
fn services_that_docker_rejects_are_rejected() {
    let reference = ReferenceEngine::start();
    let theirs = reference.client();
    let init = json!({
        "ListenAddr": "127.0.0.1:2377",
        // Docker finds no address in a namespace that has only a loopback interface.
        "AdvertiseAddr": "127.0.0.1",
        "Availability": "drain",
    });
    let response = theirs.post("/swarm/init", &init).unwrap();
    assert_eq!(response.status, 200, "{}", response.body);
    assert!(accepts_service(&theirs, &json!({})));

    let cluster = Cluster::new(1, 0);
    cluster.ctl("m1", &["node", "update", "--availability", "pause", "m1"]).ok();
    let ours = Docker::new(&cluster.docker_socket("m1"));

    for line in include_str!("differential/services.jsonl").lines() {
        let changes: Value = serde_json::from_str(line).unwrap();
        assert!(accepts_service(&theirs, &changes) || !accepts_service(&ours, &changes), "{line}");
    }
}

/// Watchtower and Portainer recreate containers this way.
#[test]
#[ignore = "needs root"]
fn inspect_output_creates_an_equal_container() {
    let (_cluster, docker) = start_swarmd();
    let failures = check_all(Kind::Container, |config| {
        let original = create(&docker, Kind::Container, config);
        let Creation::Accepted(inspected) = &original else { return (false, Vec::new()) };
        let mut request = inspected["Config"].clone();
        request["HostConfig"] = inspected["HostConfig"].clone();
        request["NetworkingConfig"] =
            json!({"EndpointsConfig": inspected["NetworkSettings"]["Networks"]});
        let copy = create(&docker, Kind::Container, &request);
        (true, compare(Kind::Container, config, &original, &copy))
    });
    assert!(failures.is_empty(), "{} differ:\n{}", failures.len(), failures.join("\n"));
}

/// Each line of `read_back.jsonl` has a collection, a field, and the field's zero value, default and
/// another value. Docker reports the default for a field that is absent or zero.
#[test]
#[ignore = "needs root"]
fn containers_and_volumes_read_back_as_absent_zero_default_and_another_value() {
    let (_cluster, docker) = start_swarmd();

    for line in include_str!("differential/read_back.jsonl").lines() {
        let (collection, field, zero, default, other): (String, String, Value, Value, Value) =
            serde_json::from_str(line).unwrap();
        let (kind, base, reported) = match (collection.as_str(), field.as_str()) {
            ("volumes", _) => {
                (Kind::Volume, Kind::Volume.base(), field.replace("DriverOpts", "Options"))
            }
            (_, path) => {
                let parent = if path.starts_with("/HostConfig") { "" } else { "/Config" };
                let base = json!({"Image": "busybox", "Cmd": ["true"]});
                (Kind::Container, base, format!("{parent}{path}"))
            }
        };

        let mut cases = vec![(None, &default), (Some(&zero), &default), (Some(&other), &other)];
        if default != zero {
            cases.push((Some(&default), &default));
        }
        for (value, expected) in cases {
            let mut request = base.clone();
            if let Some(value) = value {
                let keys = field.split('/').skip(1);
                *keys.fold(&mut request, |object, key| &mut object[key]) = value.clone();
            }

            let created = create(&docker, kind, &request);
            let Creation::Accepted(response) = &created else { panic!("{request}: {created:?}") };
            // As in Go, most fields do not distinguish zero from absence.
            let actual = response.pointer(&reported).filter(|actual| !actual.is_null());
            assert_eq!(actual.unwrap_or(&zero), expected, "{request}");
            if matches!(kind, Kind::Volume) && zero.is_object() {
                assert_eq!(actual, value, "{request}");
            }
        }
    }
}
