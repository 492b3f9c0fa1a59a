//! The trust policy for services, with real signatures in a real registry.

use support::{
    Cluster, GitServer, Outcome, SignedImages, TRUSTED_KEY, TestImage, cases, eventually,
};

const RULE: &str = "127.0.0.1:5000/shop";
const VIOLATION: &str = "violates the trust policy rule for localhost:5000/shop";

struct Fixture<'a> {
    cluster: &'a Cluster,
    images: SignedImages<'a>,
    git: GitServer,
    signed: TestImage,
    forgeries: Vec<TestImage>,
}

fn compose(image: &str) -> String {
    format!("services:\n  web:\n    image: {image}\n    deploy: {{replicas: 0}}\n")
}

impl Fixture<'_> {
    fn run(&self, line: &str) -> Outcome {
        self.cluster.shell("m1", &format!("swarmctl {line}"))
    }

    fn deploy(&self, flags: &str, image: &str) -> Outcome {
        self.run(&format!("stack deploy -d {flags} -c - shop <<'EOF'\n{}EOF", compose(image)))
    }

    fn image_of(&self, service: &str) -> String {
        let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        self.run(&format!("service inspect --format '{format}' {service}")).ok().trim().to_owned()
    }
}

#[track_caller]
fn assert_rejected(outcome: Outcome, image: &str) {
    let is_explained = [image, VIOLATION].iter().all(|part| outcome.stderr.contains(part));
    assert!(outcome.code == Some(1) && is_explained, "{outcome:#?}");
}

#[test]
#[ignore = "needs root, docker-registry, git"]
fn only_signed_images_are_deployed() {
    let cluster = Cluster::new(1, 0);
    let images = SignedImages::start(&cluster, "m1");
    let (signed, forgeries) = (images.signed("shop/web"), images.forgeries("shop"));
    let git = GitServer::start(&cluster, "m1");
    let fixture = Fixture { cluster: &cluster, images, git, signed, forgeries };
    // Services that are older than the rule, with a forgery as their previous spec.
    for (index, image) in fixture.forgeries.iter().enumerate() {
        let flags = format!("-d --no-resolve-image --replicas 0 --name old{index}");
        fixture.run(&format!("service create {flags} {}", image.reference)).ok();
        let signed = fixture.signed.pinned();
        fixture.run(&format!("service update -d --image {signed} old{index}")).ok();
    }
    fixture.run(&format!("trust policy add --allow-unmatched --key {TRUSTED_KEY} {RULE}")).ok();
    cases!(
        fixture,
        [
            signed_tag_runs_its_digest,
            forgeries_are_rejected,
            followed_stack_is_checked,
            modified_layer_does_not_run,
            allowed_registry_must_have_the_image,
            removed_key_stops_nothing_but_is_rejected,
        ]
    );
}

fn signed_tag_runs_its_digest(fixture: &Fixture<'_>) {
    let image = &fixture.signed.reference;
    let flags = "-d --no-resolve-image --stop-signal KILL --name web";
    fixture.run(&format!("service create {flags} {image} sleep 1000")).ok();
    assert_eq!(fixture.image_of("web"), fixture.signed.pinned());
    fixture.cluster.wait_running("m1", "web", 1);
}

fn forgeries_are_rejected(fixture: &Fixture<'_>) {
    let signed = fixture.signed.pinned();
    for (index, TestImage { reference: image, .. }) in fixture.forgeries.iter().enumerate() {
        for line in [
            format!("service create -d {image}"),
            format!("service create -d --no-resolve-image {image}"),
            format!("service create -d --mount type=image,src={image},dst=/data {signed}"),
            format!("service update -d --image {image} web"),
            format!("service rollback -d old{index}"),
        ] {
            assert_rejected(fixture.run(&line), image);
        }
        assert_rejected(fixture.deploy("", image), image);
        assert_rejected(fixture.deploy("--dry-run --resolve-image never", image), image);
    }
    assert_eq!(fixture.image_of("web"), signed);
}

fn followed_stack_is_checked(fixture: &Fixture<'_>) {
    let image = fixture.images.unsigned("shop/git");
    fixture.git.push("git", &compose(&image.reference));
    let secret = format!("echo {} | swarmctl secret create git -", GitServer::CREDENTIALS);
    fixture.cluster.shell("m1", &secret).ok();
    let url = fixture.git.http_url("git");
    let follow =
        format!("stack follow --insecure -d --credentials git --allow 'image={RULE}/*' git {url}");
    fixture.run(&follow).ok();
    eventually("the sync is rejected", || {
        let text = fixture.run("stack inspect git").ok();
        if text.contains(VIOLATION) { Ok(()) } else { Err(text) }
    });
    fixture.run(&format!("image sign --key {TRUSTED_KEY} {}", image.pinned())).ok();
    fixture.run("stack sync git").ok();
    assert_eq!(fixture.image_of("git_web"), image.pinned());
}

fn modified_layer_does_not_run(fixture: &Fixture<'_>) {
    let image = fixture.images.with_modified_layer("shop/modified").reference;
    fixture
        .run(&format!("service create -d --restart-condition none --name modified {image}"))
        .ok();
    fixture.cluster.wait_task_error("m1", "modified", "digest");
    fixture.run("service rm modified").ok();
}

fn allowed_registry_must_have_the_image(fixture: &Fixture<'_>) {
    fixture.cluster.load_busybox("m1");
    fixture.run("trust policy add --deny '*'").ok();
    fixture.run("trust policy add 127.0.0.1:5000/open").ok();
    fixture.run("tag busybox 127.0.0.1:5000/open/local:1").ok();
    let create = |image: &str| fixture.run(&format!("service create -d --replicas 0 {image}"));
    assert!(create("busybox").failure().contains("rule for *: the rule denies"));
    assert!(create("127.0.0.1:5000/open/local:1").failure().contains("cannot be verified"));
    create(&fixture.images.unsigned("open/app").reference).ok();
}

fn removed_key_stops_nothing_but_is_rejected(fixture: &Fixture<'_>) {
    let (first, second) = (&fixture.signed.reference, fixture.images.signed("shop/second"));
    fixture.deploy("", first).ok();
    fixture.deploy("", &second.reference).ok();
    fixture.run(&format!("trust key rm {TRUSTED_KEY}")).ok();
    assert_rejected(fixture.run(&format!("service create -d {first}")), first);
    assert_rejected(fixture.run("service update -d --force web"), first);
    assert_rejected(fixture.run("service rollback -d shop_web"), first);
    let previous = "$(swarmctl stack history shop | awk 'NR == 3 {print $1}')";
    assert_rejected(fixture.run(&format!("stack rollback -d --to {previous} shop")), first);
    let scaled = fixture.run("service scale -d web=2");
    assert!(scaled.code == Some(0) && scaled.stderr.contains(VIOLATION), "{scaled:#?}");
    fixture.cluster.wait_running("m1", "web", 2);
}
