//! The trust policy for standalone containers, builds and plugins, with real signatures in a real
//! registry.

use std::fs;

use support::docker::DockerCli;
use support::{Cluster, Outcome, SignedImages, TRUSTED_KEY, TestImage, cases};
use tempfile::TempDir;

const RULE: &str = "127.0.0.1:5000/shop";
const VIOLATION: &str = "violates the trust policy rule for";
const METRICS_ADDR: &str = "127.0.0.1:9323";
const RUN: &str = "run --rm --network none";

struct Fixture<'a> {
    cluster: &'a Cluster,
    images: SignedImages<'a>,
    signed: TestImage,
    forgeries: Vec<TestImage>,
    dir: TempDir,
}

impl Fixture<'_> {
    fn run(&self, line: &str) -> Outcome {
        let dir = self.dir.path().display();
        self.cluster.shell("m1", &format!("cd {dir} && swarmctl {line}"))
    }

    fn docker(&self, line: &str) -> Outcome {
        DockerCli::for_node(self.cluster, "m1").shell(&format!("DOCKER_BUILDKIT=0 docker {line}"))
    }

    /// Returns the results of both builders.
    fn build(&self, dockerfile: &str) -> [Outcome; 2] {
        let context = self.dir.path().join("context");
        fs::create_dir_all(&context).unwrap();
        fs::write(context.join("Dockerfile"), dockerfile).unwrap();
        [self.run("build -t built context"), self.docker(&format!("build {}", context.display()))]
    }
}

#[track_caller]
fn assert_rejected(outcome: Outcome, image: &str) {
    let text = format!("{}{}", outcome.stdout, outcome.stderr);
    let is_explained = text.contains(&format!("image {image}")) && text.contains(VIOLATION);
    assert!(outcome.code != Some(0) && is_explained, "{outcome:#?}");
}

#[test]
#[ignore = "needs root, curl, docker, docker-registry"]
fn only_signed_images_run_on_a_node() {
    let dir = tempfile::tempdir().unwrap();
    let flags = format!("--metrics-addr {METRICS_ADDR} --registry-certs {}", dir.path().display());
    let cluster = Cluster::with_flags(1, 0, &flags);
    let images = SignedImages::start(&cluster, "m1");
    let (signed, forgeries) = (images.signed("shop/web"), images.forgeries("shop"));
    let fixture = Fixture { cluster: &cluster, images, signed, forgeries, dir };
    let unsigned = &fixture.forgeries[0].reference;
    for (name, image) in [("old", unsigned), ("good", &fixture.signed.reference)] {
        let flags = format!("-d --network none --stop-signal KILL --name {name}");
        fixture.run(&format!("run {flags} {image} sleep 1000")).ok();
        fixture.run(&format!("service create -d --replicas 0 --name {name} {image}")).ok();
    }
    fixture.run(&format!("trust policy add --allow-unmatched --key {TRUSTED_KEY} {RULE}")).ok();
    cases!(
        fixture,
        [
            new_rule_stops_nothing_and_is_reported,
            forgeries_are_rejected,
            local_images_cannot_borrow_a_signed_name,
            plugins_are_verified,
            warn_mode_only_warns,
            signed_build_runs_from_private_registry,
            rule_for_all_images_covers_unnamed_images,
            signed_image_needs_its_key_but_not_its_registry,
        ]
    );
}

fn new_rule_stops_nothing_and_is_reported(fixture: &Fixture<'_>) {
    let status = fixture.run("trust status --format '{{.Type}} {{.Name}} {{.Node}}'").ok();
    let rows: Vec<&str> = status.lines().map(str::trim).collect();
    assert_eq!(rows, ["service old", "container old m1"]);
    assert!(fixture.run("doctor").stdout.contains("container old on m1"));
    fixture.run("container restart old").ok();
    fixture.run("container stop old").ok();
    assert_rejected(fixture.run("container start old"), &fixture.forgeries[0].reference);
    let scrape = format!("curl -s --noproxy '*' http://{METRICS_ADDR}/metrics");
    let metrics = fixture.cluster.run_on_host("m1", &scrape).ok();
    let count = metrics.lines().find_map(|l| l.strip_prefix("swarm_trust_node_rejections_total "));
    assert_eq!(count.and_then(|count| count.parse().ok()), Some(1.0), "{metrics}");
}

fn forgeries_are_rejected(fixture: &Fixture<'_>) {
    let signed = &fixture.signed.reference;
    fixture.run(&format!("trust policy test {signed}")).ok();
    for outcome in fixture.build(&format!("FROM {signed}\nLABEL a=b\n")) {
        outcome.ok();
    }
    for TestImage { reference: image, .. } in &fixture.forgeries {
        assert_rejected(fixture.run(&format!("trust policy test {image}")), image);
        for dockerfile in
            [format!("FROM {image}\n"), format!("FROM scratch\nCOPY --from={image} /marker /\n")]
        {
            fixture.build(&dockerfile).into_iter().for_each(|built| assert_rejected(built, image));
        }
        assert_rejected(fixture.run(&format!("{RUN} {image} true")), image);
        let mount = format!("--mount type=image,src={image},dst=/data");
        assert_rejected(fixture.run(&format!("{RUN} {mount} {signed} true")), image);
        let id = fixture.run(&format!("image inspect --format '{{{{.Id}}}}' {image}")).ok();
        fixture.run(&format!("image tag {image} renamed")).ok();
        for name in [id.trim(), "renamed"] {
            assert_rejected(fixture.run(&format!("{RUN} {name} true")), name);
        }
    }
    let modified = fixture.images.with_modified_layer("shop/modified").reference;
    let outcome = fixture.run(&format!("{RUN} {modified} true"));
    assert!(
        outcome.code == Some(125) && outcome.stderr.contains("digest mismatch"),
        "{outcome:#?}"
    );
}

fn local_images_cannot_borrow_a_signed_name(fixture: &Fixture<'_>) {
    let (name, unsigned) = (fixture.images.signed("shop/api").reference, &fixture.forgeries[0]);
    fixture.run(&format!("pull {name}")).ok();
    fixture.run(&format!("image save -o signed.tar {name}")).ok();
    for line in [
        format!("image tag {} {name}", unsigned.reference),
        format!("image save -o forged.tar {name} && swarmctl image load -i forged.tar"),
        format!("container commit good {name}"),
        format!("container export good | swarmctl image import - {name}"),
    ] {
        fixture.run(&line).ok();
        assert_rejected(fixture.run(&format!("{RUN} {name} true")), &name);
    }
    fixture.run("image load -i signed.tar").ok();
    fixture.run(&format!("{RUN} {name} true")).ok();
}

fn plugins_are_verified(fixture: &Fixture<'_>) {
    let dir = fixture.dir.path().join("plugin");
    fs::create_dir_all(dir.join("rootfs")).unwrap();
    let config = r#"{"interface": {"types": ["docker.volumedriver/1.0"], "socket": "a.sock"}}"#;
    fs::write(dir.join("config.json"), config).unwrap();
    let name = fixture.images.registry.push_plugin(&dir, "shop/plugin");
    let install = format!("plugin install --disable --grant-all-permissions {name}");
    assert_rejected(fixture.docker(&install), &name);
    assert_rejected(fixture.docker(&format!("plugin create {name} {}", dir.display())), &name);
    fixture.run(&format!("image sign --key {TRUSTED_KEY} {name}")).ok();
    fixture.docker(&install).ok();
}

fn warn_mode_only_warns(fixture: &Fixture<'_>) {
    let image = &fixture.forgeries[0].reference;
    let rule = format!("{RULE}/unsigned");
    fixture.run(&format!("trust policy add --mode warn --key {TRUSTED_KEY} {rule}")).ok();
    let outcome = fixture.run(&format!("{RUN} {image} true"));
    assert!(outcome.code == Some(0) && outcome.stderr.contains(VIOLATION), "{outcome:#?}");
    fixture.run(&format!("trust policy rm {rule}")).ok();
}

fn signed_build_runs_from_private_registry(fixture: &Fixture<'_>) {
    let registry = fixture.images.registry.start_auth_endpoint();
    let (address, dir) = (&registry.address, fixture.dir.path().join(&registry.address));
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("ca.crt"), &registry.certificate_pem).unwrap();
    fs::create_dir_all(fixture.dir.path().join("private")).unwrap();
    fs::write(fixture.dir.path().join("private/Dockerfile"), "FROM busybox\nLABEL a=b\n").unwrap();
    let script = format!(
        "cd {} && export SWARM_CONFIG=$PWD/config DOCKER_CONFIG=$PWD/config && \
         swarmctl login -u user -p pass {address} && \
         swarmctl build --push -t {address}/web:1 private",
        fixture.dir.path().display()
    );
    fixture.run(&format!("trust policy add --key {TRUSTED_KEY} {address}")).ok();
    fixture.cluster.shell("m1", &script).ok();
    fixture.run(&format!("{RUN} {address}/web:1 true")).ok();
    fixture.run(&format!("trust policy rm {address}")).ok();
}

fn rule_for_all_images_covers_unnamed_images(fixture: &Fixture<'_>) {
    let id = fixture.run("container commit good").ok();
    let run = format!("{RUN} {} true", id.trim());
    fixture.run(&run).ok();
    fixture.run("trust policy add --deny '*'").ok();
    assert_rejected(fixture.run(&run), id.trim());
    assert_eq!(fixture.run("trust policy ls -q").ok().trim(), "*\nlocalhost:5000/shop");
}

fn signed_image_needs_its_key_but_not_its_registry(fixture: &Fixture<'_>) {
    fs::remove_dir_all(fixture.images.registry.data_dir()).unwrap();
    fixture.cluster.lab_command("kill", &["m1"]).ok();
    fixture.cluster.lab_command("start", &["m1"]).ok();
    let image = &fixture.signed.reference;
    fixture.run(&format!("{RUN} {image} true")).ok();
    fixture.run(&format!("trust key rm {TRUSTED_KEY}")).ok();
    // The command does not wait for a node that has no session yet.
    support::eventually("the node applies the policy", || {
        let outcome = fixture.run(&format!("{RUN} {image} true"));
        if outcome.code == Some(0) { Err(outcome.stderr) } else { Ok(()) }
    });
    assert_rejected(fixture.run(&format!("{RUN} {image} true")), image);
}
