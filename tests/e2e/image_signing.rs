//! Keys of the cluster, `image sign` and `image verify`, and automatic signing of builds.

mod operator_builds;

use support::{Cluster, GitServer, Outcome, cases, eventually, find_on_path};

use operator_builds::{
    build_step_of_an_operator_cannot_connect_to_metadata,
    one_command_lets_a_pipeline_build_and_deploy, operator_builds_stay_within_the_policy,
};

const IMAGE: &str = "localhost:5000/tools/app:1";
const BUILT_SERVICE: &str = "services:\n  web:\n    build: .\n    deploy: {replicas: 0}\n";

/// A manager with the cluster registry, and a worker. Commands run in the directory of the Git
/// server.
struct Fixture {
    cluster: Cluster,
    git: GitServer,
}

impl Fixture {
    fn new() -> Self {
        find_on_path("docker-registry");
        let cluster = Cluster::with_flags(1, 1, "--docker-api-tcp 0.0.0.0:2376");
        let git = GitServer::start(&cluster, "m1");
        git.write("app/Dockerfile", "FROM scratch\nCOPY Dockerfile /\n");
        git.push("app", BUILT_SERVICE);
        let fixture = Self { cluster, git };
        fixture.ctl("registry create").ok();
        fixture
            .ctl("client create --role operator --stack dev --allow builds --output operator dev")
            .ok();
        fixture
    }

    fn shell(&self, node: &str, line: &str) -> Outcome {
        self.cluster.shell(node, &format!("cd {} && {line}", self.git.path("").display()))
    }

    fn ctl(&self, args: &str) -> Outcome {
        self.shell("m1", &format!("swarmctl {args}"))
    }

    fn operator(&self, args: &str) -> Outcome {
        let host = format!("tcp://{}:2376", self.cluster.address("m1"));
        self.shell("m1", &format!("SWARM_CERT_PATH=operator swarmctl --host {host} {args}"))
    }

    fn signers(&self, image: &str) -> String {
        self.ctl(&format!("image verify --format '{{{{.SignedBy}}}}' {image}")).ok()
    }

    fn service_image(&self, service: &str) -> String {
        let format = "'{{.Spec.TaskTemplate.ContainerSpec.Image}}'";
        self.ctl(&format!("service inspect --format {format} {service}")).ok()
    }

    fn follow(&self, stack: &str) -> String {
        let (label, credentials) = ("com.docker.stack.namespace", GitServer::CREDENTIALS);
        let create = format!("swarmctl secret create --label {label}={stack} {stack}_git -");
        self.shell("m1", &format!("echo {credentials} | {create}")).ok();
        format!(
            "stack follow --insecure -q --credentials {stack}_git {stack} {}",
            self.git.http_url("app")
        )
    }
}

#[track_caller]
fn assert_fails(outcome: Outcome, message: &str) {
    assert!(outcome.code == Some(1) && outcome.stderr.contains(message), "{outcome:#?}");
}

#[test]
#[ignore = "needs root, docker-registry, git"]
fn images_are_signed_with_cluster_keys() {
    cases!(
        Fixture::new(),
        [
            build_is_signed_once_a_key_exists,
            key_files_sign_and_verify,
            only_admins_on_managers_sign,
            stack_builds_are_signed_for_admins,
            removed_key_no_longer_verifies,
            one_command_lets_a_pipeline_build_and_deploy,
            build_step_of_an_operator_cannot_connect_to_metadata,
            operator_builds_stay_within_the_policy,
        ]
    );
}

fn build_is_signed_once_a_key_exists(f: &Fixture) {
    f.ctl("build --push -t tools/app:1 app").ok();
    f.ctl(&f.follow("early")).ok();
    assert_fails(f.ctl(&format!("image sign {IMAGE}")), "swarmctl trust key create");
    assert_eq!(f.ctl("trust key create ci").ok(), "ci");
    assert!(f.ctl("trust key create release").stderr.contains("--auto-sign release"));
    f.ctl("build --push --no-sign -t tools/app:1 app").ok();
    assert_fails(f.ctl(&format!("image verify {IMAGE}")), "no valid signature");

    assert!(f.ctl("build --push -t tools/app:1 app").ok().ends_with("with key ci"));
    assert_eq!(f.signers(IMAGE), "ci");
    assert_fails(f.ctl(&format!("image verify --key release {IMAGE}")), "signed by key ci");
    let pinned = f.ctl(&format!("image sign --key release {IMAGE}")).ok();
    assert_eq!(f.ctl(&format!("image verify -q --key release {IMAGE}")).ok(), pinned);
    eventually("the signature is audited", || {
        let log = f.ctl("audit").stdout;
        if log.contains(&format!("{pinned} with key release")) { Ok(()) } else { Err(log) }
    });

    let platforms = "--platform linux/amd64,linux/arm64";
    let id = f.ctl(&format!("build -q --push {platforms} -t tools/multi app")).ok();
    assert!(f.ctl("image verify -q localhost:5000/tools/multi").ok().ends_with(&id));
    assert_fails(f.ctl("image sign localhost:5000/tools/missing"), "tools/missing");
}

fn key_files_sign_and_verify(f: &Fixture) {
    let key = rcgen::KeyPair::generate().unwrap();
    f.git.write("own.key", &key.serialize_pem());
    f.git.write("own.pub", &key.public_key_pem());
    let verify = format!("image verify --key own.pub {IMAGE}");
    assert_fails(f.ctl(&verify), "no valid signature");
    assert_fails(f.ctl(&format!("image sign --key own.pub {IMAGE}")), "a public key cannot sign");
    f.ctl(&format!("image sign --key own.key {IMAGE}")).ok();
    f.ctl(&verify).ok();

    f.ctl("trust key import own own.pub").ok();
    assert_fails(f.ctl("trust key import again own.key"), "under the name own");
    assert_fails(f.ctl("trust key import text app/Dockerfile"), "is not a key");
    assert_fails(f.ctl(&format!("image sign --key own {IMAGE}")), "only its public key");
    assert_eq!(f.ctl("trust key export own").ok(), key.public_key_pem().trim_end());
    f.ctl("trust key rm own").ok();
    f.ctl("trust key import own own.key").ok();
    f.ctl("image sign --key own localhost:5000/tools/multi").ok();
    let list = f.ctl("trust key ls --format '{{.Name}} {{.Type}} {{.AutoSign}}'").ok();
    assert_eq!(list, "ci private true\nown private false\nrelease private false");

    f.ctl("support-bundle -o bundle.tar.gz").ok();
    let line = key.serialize_pem().lines().nth(2).unwrap().to_owned();
    let search = format!("tar -xzOf bundle.tar.gz | grep -cF -- '{line}'");
    assert_eq!(f.shell("m1", &search).stdout.trim(), "0");
}

fn only_admins_on_managers_sign(f: &Fixture) {
    assert_fails(f.shell("w1", &format!("swarmctl image sign {IMAGE}")), "only managers can sign");
    eventually("the operator is served", || {
        let outcome = f.operator("trust key ls -q");
        if outcome.stdout.contains("release") { Ok(()) } else { Err(outcome.stderr) }
    });
    for args in [&format!("image sign {IMAGE}"), "trust key create mine", "trust key rm ci"] {
        assert_fails(f.operator(args), "admin");
    }
    // The repository does not belong to the operator's stack.
    assert_eq!(f.operator(&format!("image verify {IMAGE}")).code, Some(1));
}

fn stack_builds_are_signed_for_admins(f: &Fixture) {
    // The policy applies to the pushed image, not to its name before the build.
    assert_fails(f.ctl("trust policy add --key ci localhost:5000"), "--allow-unmatched");
    f.ctl("trust policy add --deny '*'").ok();
    f.ctl("trust policy add --key ci localhost:5000").ok();
    assert_fails(f.ctl("stack deploy -q --no-build -c app/compose.yaml manual"), "trust policy");
    f.ctl("stack deploy -q -c app/compose.yaml manual").ok();
    assert_eq!(f.signers(&f.service_image("manual_web")), "ci");

    // The commit is unchanged, but its image was built before the key existed.
    let early = || f.service_image("early_web");
    assert_fails(f.ctl(&format!("image verify {}", early())), "no valid signature");
    f.ctl("stack sync -q early").ok();
    assert_eq!(f.signers(&early()), "ci");
    f.ctl("trust policy rm '*'").ok();
    f.ctl("trust policy rm localhost:5000").ok();

    let outcome = f.operator(&f.follow("dev"));
    assert!(outcome.code == Some(0) && outcome.stderr.contains("not signed"), "{outcome:#?}");
    let verify = format!("image verify {}", f.service_image("dev_web"));
    assert_fails(f.operator(&verify), "no valid signature");
}

fn removed_key_no_longer_verifies(f: &Fixture) {
    let image = f.service_image("manual_web");
    assert!(f.ctl("trust key rm ci").stderr.contains("builds are no longer signed"));
    f.ctl("trust key create ci").ok();
    assert_fails(f.ctl(&format!("image verify {image}")), "no valid signature");
}
