//! Automatic image updates from a real registry, and the notifications of their failures.

use support::{Cluster, Receiver, Recorder, Registry, eventually};

const STACK: &str = "\
services:
  web:
    image: 127.0.0.1:5000/app:1.0.0
    x-auto-update: {semver: ^1, interval: 5s}
    stop_signal: KILL
    deploy:
      update_config: {failure_action: rollback, monitor: 2s}
      rollback_config: {monitor: 1ms}
";

#[test]
#[ignore = "needs root, docker-registry"]
fn follows_range_and_rolls_back_broken_version() {
    let cluster = Cluster::with_busybox(1, 0);
    let shell = |line: &str| cluster.shell("m1", line).ok();
    let _registry = Registry::start(&cluster, "m1");
    let receiver = Receiver::tcp(&cluster, "m1", 9000, Recorder::record_http);
    let push = |tag: &str, command: &str| {
        let image = format!("127.0.0.1:5000/app:{tag}");
        shell(&format!(
            "printf 'FROM busybox\\nENV V={tag}\\nCMD {command}\\n' \
             | swarmctl build -q -t {image} - \
             && swarmctl push {image} && swarmctl image rm {image}"
        ))
    };
    let deploy = format!("swarmctl stack deploy -c - shop <<'EOF'\n{STACK}EOF");
    let inspect = || shell("swarmctl service inspect --pretty shop_web");
    let wait_for = |parts: [&str; 2]| {
        eventually(&format!("the service has {parts:?}"), || {
            let text = inspect();
            if parts.iter().all(|part| text.contains(part)) { Ok(()) } else { Err(text) }
        });
    };
    shell("swarmctl notification create ops http://127.0.0.1:9000/hook");
    push("1.0.0", "sleep 1000");
    shell(&deploy);
    push("2.0.0", "sleep 1000");
    push("1.1.0", "sleep 1000");
    wait_for(["app:1.1.0@", "update completed"]);
    assert_eq!(shell("swarmctl exec shop_web.1 sh -c 'echo $V'").trim(), "1.1.0");
    shell(&deploy);
    assert!(inspect().contains("app:1.1.0@"), "a deployment keeps the new version");

    push("1.2.0", "exit 3");
    wait_for(["app:1.2.0@", "rollback completed"]);
    receiver.wait_for(&[r#""event":"rollback""#, r#""name":"shop_web""#, r#""stack":"shop""#]);
    assert_eq!(shell("swarmctl exec shop_web.1 sh -c 'echo $V'").trim(), "1.1.0");
    assert!(shell("swarmctl audit").contains("system:auto-update"));
}
