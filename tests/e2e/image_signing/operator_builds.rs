//! Builds and pushes by the operator of a stack, which are never signed.

use std::net::TcpListener;

use super::*;

const COMPOSE: &str = "\
services:
  web:
    build: .
    init: true
    deploy: {placement: {constraints: [node.role==worker]}}
";
const DOCKERFILE: &str = "\
FROM busybox
RUN awk '{print $2; exit}' /proc/self/uid_map > /host-uid
CMD [\"sleep\", \"1000\"]
";
const METADATA_ADDRESS: &str = "169.254.169.254";

/// Runs `swarmctl` as the operator of the stack `shop`.
fn pipeline(f: &Fixture, args: &str) -> Outcome {
    let host = format!("tcp://{}:2376", f.cluster.address("m1"));
    f.shell("m1", &format!("SWARM_CERT_PATH=pipeline swarmctl --host {host} {args}"))
}

pub fn one_command_lets_a_pipeline_build_and_deploy(f: &Fixture) {
    f.cluster.load_busybox("m1");
    f.git.write("shop/Dockerfile", DOCKERFILE);
    f.git.write("shop/compose.yaml", COMPOSE);
    f.ctl("client create --role operator --stack shop --allow builds --output pipeline ci").ok();
    eventually("the operator is served", || {
        let outcome = pipeline(f, "node ls");
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
    });

    pipeline(f, "stack deploy -q -c shop/compose.yaml shop").ok();
    let image = f.service_image("shop_web");
    assert!(image.starts_with("localhost:5000/shop/web:swarm-operator@"), "{image}");
    let host_uid = pipeline(f, "exec shop_web cat /host-uid").ok();
    assert_ne!(host_uid.parse::<u32>().unwrap(), 0, "the step ran in the host's user namespace");

    // The key `ci` signs the builds of admins.
    pipeline(f, "build -q --push -t shop/web:2 shop").ok();
    pipeline(f, "push -q localhost:5000/shop/web:2").ok();
    assert_fails(f.ctl("image verify localhost:5000/shop/web:2"), "no valid signature");
    assert_eq!(f.ctl("image inspect shop/web:2").code, Some(1), "it would shadow Docker Hub");
}

pub fn build_step_of_an_operator_cannot_connect_to_metadata(f: &Fixture) {
    f.cluster.run_on_host("m1", &format!("ip address add {METADATA_ADDRESS} dev lo")).ok();
    let bind = || TcpListener::bind((METADATA_ADDRESS, 0)).unwrap();
    let listener = f.cluster.lab().run_in_netns("m1", bind).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || listener.incoming().for_each(drop));

    let dockerfile = format!("FROM busybox\nRUN nc -w 2 {METADATA_ADDRESS} {port} || exit 42\n");
    f.git.write("metadata/Dockerfile", &dockerfile);
    let outcome = pipeline(f, "build -q -t shop/web:swarm-operator metadata");
    assert_fails(outcome, "non-zero code: 42");

    f.ctl("build -q metadata").ok();
}

pub fn operator_builds_stay_within_the_policy(f: &Fixture) {
    let build = |flags: &str| pipeline(f, &format!("build -q {flags} shop"));
    let own = "-t shop/web:swarm-operator";
    for (flags, message) in [
        ("", "an image without a name"),
        ("-t busybox", "not permitted for an operator"),
        ("-t localhost:5000/shop/web:swarm-build", "not permitted for an operator"),
        ("-t localhost:5000/tools/app:1", "an image of stack tools"),
        (format!("{own} -t localhost:5000/tools/app:1").as_str(), "must belong to one stack"),
        (format!("{own} --network host").as_str(), "network default or none"),
    ] {
        assert_fails(build(flags), message);
    }
    build(own).ok();
    assert_fails(pipeline(f, "push shop/web:swarm-operator"), "only to the cluster registry");
    assert_fails(pipeline(f, &format!("push {IMAGE}")), "an image of stack tools");

    f.ctl("trust policy add --deny '*'").ok();
    assert_fails(build(own), "which would violate the trust policy");
    f.ctl("trust policy rm '*'").ok();

    f.ctl("stack rm shop").ok();
    f.git.write(
        "shop/Dockerfile",
        "FROM busybox\nRUN dd if=/dev/zero of=/dev/null bs=200M count=1\n",
    );
    f.ctl("stack policy set --memory 32m shop").ok();
    assert!(build(own).failure().contains("non-zero code: 137"));

    f.ctl("stack policy set --constraint-add node.role==worker shop").ok();
    assert_fails(build(own), "does not satisfy the constraint node.role==worker");
    f.ctl("stack policy set --revoke builds shop").ok();
    assert_fails(build(own), "swarmctl stack policy set --allow builds shop");
}
