//! Resilience to malicious input, such as invalid images and idle connections.

use std::net::TcpStream;
use std::process::Command;

use support::{Cluster, Outcome, busybox, eventually};

/// Script that derives the image `long:1` from busybox, with a 100,000-character file name.
const LONG_NAME_SCRIPT: &str = r#"
    cd "$1"; mkdir image; tar -xf "$2" -C image; chmod -R u+rwX image; cd image
    layer=$(ls | grep '^[0-9a-f]*[.]tar$'); config=$(ls | grep '^[0-9a-f]\{64\}[.]json$')
    name=$(head -c 100000 /dev/zero | tr '\0' n)
    mkdir ../root; touch ../root/a
    tar -C ../root --transform="s|^a$|$name|" -cf long.tar a
    old=$(basename $layer .tar); new=$(sha256sum long.tar | cut -d' ' -f1); mv long.tar $new.tar
    sed -i "s/$old/$new/g" $config manifest.json
    sed -i 's/busybox:latest/long:1/' manifest.json
    tar -cf ../long.tar manifest.json $config $new.tar
"#;

#[test]
#[ignore = "needs root"]
fn unpack_failure_has_short_error_and_blocks_no_tasks() {
    let cluster = Cluster::with_busybox(1, 0);
    let dir = tempfile::tempdir().unwrap();
    let archive = busybox();
    let output = Command::new("sh")
        .args(["-euc", LONG_NAME_SCRIPT, "sh"])
        .args([dir.path(), archive.as_path()])
        .output()
        .unwrap();
    Outcome::from_output("create the image".into(), output).ok();
    let long = dir.path().join("long.tar");
    cluster.ctl("m1", &["image", "load", "-i", long.to_str().unwrap()]).ok();
    cluster.create_service("m1", &["--name", "long", "--restart-condition", "none", "long:1"]);
    let task = cluster.wait_task_error("m1", "long", "path exceeds 4095 bytes");
    assert!(task.error.len() < 400, "{}", task.error);
    cluster.create_service("m1", &["--name", "sound", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "sound", 1);
    let doctor = cluster.ctl("m1", &["doctor"]).stdout;
    assert!(!doctor.contains("task status updates"), "{doctor}");
}

#[test]
#[ignore = "needs root, curl"]
fn idle_connections_do_not_block_metrics_scrapes() {
    let cluster = Cluster::with_flags(1, 0, "--metrics-addr 0.0.0.0:9323");
    let address = cluster.address("m1");
    let url = format!("https://{address}:9323/metrics");
    let line = format!("curl -sk --max-time 5 -o /dev/null -w '%{{http_code}}' {url}");
    let scrape = || match cluster.run_on_host("m1", &line).stdout {
        code if code == "401" => Ok(()),
        other => Err(other),
    };
    eventually("the port is open", scrape);
    let connect = |_| TcpStream::connect((address.as_str(), 9323)).expect("failed to connect");
    let idle: Vec<TcpStream> = (0..200).map(connect).collect();
    // A 401 response shows that the server still accepts new connections.
    assert_eq!(scrape(), Ok(()));
    drop(idle);
}

#[test]
#[ignore = "needs root, openssl"]
fn manager_closes_idle_connections() {
    support::find_on_path("openssl");
    let cluster = Cluster::new(1, 0);
    let addr = cluster.address("m1");
    // Stdin remains open, so the command only exits when the manager closes the connection.
    let idle = format!(
        "cd $(mktemp -d); mkfifo input; exec 3<>input; rm -r $PWD; \
         timeout 40 openssl s_client -quiet -connect {addr}:2377 <&3 >&2 2>&1; echo ended $?"
    );
    let outcome = cluster.run_on_host("m1", &idle);
    assert!(
        outcome.stdout.contains("ended") && !outcome.stdout.contains("ended 124"),
        "{outcome:?}"
    );
    cluster.ctl("m1", &["node", "ls"]).ok();
}

#[test]
#[ignore = "needs root"]
fn rejects_templates_that_amplify_labels() {
    let cluster = Cluster::with_busybox(1, 0);
    let label = format!("--label=a={}", "x".repeat(100_000));
    let create = |name: &str, variables: &[String]| {
        let mut args = vec!["service", "create", "-d", "--restart-condition=none", "--name", name];
        args.extend(variables.iter().chain([&label]).map(String::as_str));
        cluster.ctl("m1", &[&args[..], &["busybox", "true"]].concat())
    };
    let arguments = format!("--env=A={{{{if or{}}}}}x{{{{end}}}}", " .Service.Labels".repeat(1000));
    assert!(create("arguments", &[arguments]).failure().contains("too complex"));
    let variable = |index| format!("--env=A{index}={{{{.Service.Labels.a}}}}");
    let error = create("variables", &(0..100).map(variable).collect::<Vec<_>>()).failure();
    assert!(error.contains("exceed their limit"), "{error}");
}
