//! Log files, log drivers and the cluster's log export.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use support::docker::DockerCli;
use support::{BackgroundProcess, Cluster, Outcome, Receiver, Recorder, eventually, find_tool};

const METRICS: &str = "127.0.0.1:9323";
const RSYSLOG_PORT: u16 = 5514;

struct Host {
    cluster: Cluster,
    docker: DockerCli,
    /// A directory that the node can see.
    dir: tempfile::TempDir,
}

impl Host {
    fn new() -> Self {
        let flags = format!("--metrics-addr {METRICS} --log-opt labels=team");
        let cluster = Cluster::with_flags(1, 0, &flags);
        let docker = DockerCli::for_node(&cluster, "m1");
        Self { cluster, docker, dir: tempfile::tempdir_in("/var/tmp").unwrap() }
    }

    fn docker(&self, line: &str) -> Outcome {
        self.docker.shell(&format!("docker {line}"))
    }

    /// Runs a container that is removed as soon as it has written to both streams.
    fn run(&self, driver: &str, options: &str) {
        let options: String = options.split(' ').map(|o| format!("--log-opt '{o}' ")).collect();
        let flags = format!("--rm --network none --name {driver} -l team=a -e STAGE=b");
        let command = "busybox sh -c 'echo out; echo err >&2'";
        self.docker(&format!("run {flags} --log-driver {driver} {options} {command}")).ok();
    }

    fn restart_daemon(&self) {
        let lab = self.cluster.lab();
        lab.stop("m1").and_then(|()| lab.start("m1")).unwrap();
        lab.wait_ready("m1", Duration::from_secs(60)).unwrap();
    }

    fn metric(&self, name: &str) -> u64 {
        let fetch = || support::fetch("127.0.0.1", 9323, &format!("{METRICS}/metrics"));
        let text = self.cluster.lab().run_in_netns("m1", fetch).unwrap().unwrap();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.unwrap_or(0.0_f64) as u64
    }

    fn start_rsyslog(&self, output: &Path) -> BackgroundProcess {
        let program = find_tool("rsyslog/usr/sbin/rsyslogd");
        let root = program.ancestors().nth(3).unwrap();
        let libraries = root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH));
        let config = self.dir.path().join("rsyslog.conf");
        let text = format!(
            r#"module(load="imtcp") input(type="imtcp" port="{RSYSLOG_PORT}")
            module(load="imudp") input(type="imudp" port="{RSYSLOG_PORT}")
            template(name="t" type="string" string="%pri-text% %programname%|%msg%\n")
            action(type="omfile" file={output:?} template="t")"#
        );
        fs::write(&config, text).unwrap();
        let mut command = self.cluster.lab().command("m1", program.to_str().unwrap()).unwrap();
        command.args(["-n", "-iNONE", "-f"]).arg(config).arg("-M").arg(libraries.join("rsyslog"));
        BackgroundProcess::start(command.env("LD_LIBRARY_PATH", libraries))
    }
}

#[test]
#[ignore = "needs root, docker"]
fn json_file_and_logs_match_docker() {
    let host = Host::new();
    let options = "--log-opt max-size=1k --log-opt max-file=2 --log-opt env-regex=^ST \
                   --log-opt 'tag={{.ImageName}}/{{upper .Name}}' -l team=a -e 'STAGE=b c'";
    let command = r#"busybox sh -c 'seq 100; printf "\377end"'"#;
    host.docker(&format!("run --name files --network none {options} {command} >/dev/null")).ok();
    let path = host.docker("inspect -f {{.LogPath}} files").ok();
    let id = host.docker("inspect -f {{.Id}} files").ok();
    assert!(path.ends_with(&format!("/{id}/{id}-json.log")), "{path}");
    assert!(!Path::new(&format!("{path}.2")).exists());
    let rotated = fs::read_to_string(format!("{path}.1")).unwrap();
    let record: Value = serde_json::from_str(rotated.lines().next().unwrap()).unwrap();
    assert_eq!(record["attrs"], json!({"tag": "busybox/FILES", "team": "a", "STAGE": "b c"}));
    assert_eq!(
        host.docker("logs --tail 2 files | od -An -tx1").ok().trim(),
        "31 30 30 0a ff 65 6e 64"
    );
    let details = host.docker("logs --details --tail -1 files | grep -a ' 100$'").ok();
    assert_eq!(details, "STAGE=b+c,tag=busybox%2FFILES,team=a 100");
    let unknown = host.docker("create --log-opt invalid=true busybox").failure();
    assert!(unknown.contains("unknown log opt 'invalid' for json-file log driver"), "{unknown}");
    let template = host.docker("create --log-opt tag={{.Nope}} busybox").failure();
    assert!(template.contains("failed to initialize logging driver"), "{template}");
    assert!(host.docker("info -f {{.Plugins.Log}}").ok().contains("fluentd gelf journald"));
    drivers_use_their_protocols(&host);
}

fn drivers_use_their_protocols(host: &Host) {
    let (cluster, dir) = (&host.cluster, host.dir.path().display());
    let fluentd = Receiver::tcp(cluster, "m1", 24224, acknowledge_chunk);
    host.run("fluentd", "tag=app.{{.Name}} fluentd-request-ack=true");
    let gelf = Receiver::udp(cluster, "m1", 12201);
    host.run("gelf", "gelf-address=udp://127.0.0.1:12201 gelf-compression-type=none env=STAGE");
    let loki = Receiver::tcp(cluster, "m1", 3100, Recorder::record_http);
    host.run("loki", "loki-url=http://u:p@127.0.0.1:3100/loki/api/v1/push loki-tenant-id=t");
    let journald = start_journald(host);
    host.run("journald", "labels=team");
    let tls = start_tls_receiver(host);
    let address = "syslog-address=tcp+tls://localhost:6514 syslog-format=rfc5424";
    host.run("syslog", &format!("{address} syslog-tls-ca-cert={dir}/ca.pem tag=secure"));
    fluentd.wait_for(&["app.fluentd", "/fluentd", "out", "stderr"]);
    gelf.wait_for(&[r#""short_message":"err""#, r#""level":3"#, r#""_STAGE":"b""#]);
    let labels = [r#""container_name":"loki""#, r#""source":"stderr""#, r#","out"]"#];
    loki.wait_for(&[&labels[..], &["x-scope-orgid: t", "authorization: Basic dTpw"]].concat());
    journald.wait_for(&["MESSAGE=err\nPRIORITY=3\n", "CONTAINER_NAME=journald\n", "TEAM=a\n"]);
    tls.wait_for(&[" <30>1 ", " secure - out\n", " secure - err\n"]);
    eventually("the logs of the removed containers are deleted", || {
        let retained = fs::read_dir(cluster.state_dir("m1").join("log-forwarder/removed"));
        retained.unwrap().next().map_or(Ok(()), |entry| Err(format!("{entry:?}")))
    });
}

/// Serves the Fluent Forward protocol. A message that requests an acknowledgment ends with its
/// 64-byte chunk ID.
fn acknowledge_chunk(recorder: &Recorder, mut stream: TcpStream) {
    let mut buffer = [0; 4096];
    while let Ok(length @ 64..) = std::io::Read::read(&mut stream, &mut buffer) {
        recorder.record(&buffer[..length]);
        let _ = stream.write_all(&[b"\x81\xa3ack\xd9\x40", &buffer[length - 64..length]].concat());
    }
}

fn start_journald(host: &Host) -> Receiver {
    let path = host.dir.path().join("journal");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    let link = format!("mkdir -p /run/systemd/journal; ln -s {path:?} /run/systemd/journal/socket");
    host.cluster.run_on_host("m1", &link).ok();
    Receiver::spawn(move |recorder| {
        let mut buffer = [0; 4096];
        let length = socket.recv(&mut buffer).unwrap_or(0);
        recorder.record(&buffer[..length]);
    })
}

fn start_tls_receiver(host: &Host) -> Receiver {
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(host.dir.path().join("ca.pem"), identity.cert.pem()).unwrap();
    let key = PrivateKeyDer::try_from(identity.signing_key.serialize_der()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    )
    .with_safe_default_protocol_versions()
    .unwrap()
    .with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![identity.cert.der().clone()], key).unwrap());
    Receiver::tcp(&host.cluster, "m1", 6514, move |recorder, stream| {
        let connection = rustls::ServerConnection::new(config.clone()).unwrap();
        recorder.record_stream(rustls::StreamOwned::new(connection, stream));
    })
}

#[test]
#[ignore = "needs root, docker, rsyslog"]
fn logs_reach_receivers_after_outage_and_daemon_restart() {
    let host = Host::new();
    let ctl = |line: &str| host.cluster.shell("m1", &format!("swarmctl {line}"));
    ctl("cluster update --log-export http://127.0.0.1:4318 --log-export-header x-token=secret")
        .ok();
    let address = format!("--default-log-opt syslog-address=udp://127.0.0.1:{RSYSLOG_PORT}");
    ctl(&format!(
        "cluster update --default-log-driver syslog {address} --default-log-opt tag=task"
    ))
    .ok();
    let service = "--name web --container-label com.docker.stack.namespace=shop";
    ctl(&format!("service create -d {service} busybox sh -c 'echo from-task; sleep 1000'")).ok();
    let tcp = format!("syslog-address=tcp://127.0.0.1:{RSYSLOG_PORT}");
    host.run("syslog", &format!("{tcp} syslog-format=rfc5424 syslog-facility=local3 tag=short"));
    let options = format!("--log-opt {tcp} --log-opt tag=many --log-opt cache-max-size=4k");
    host.docker(&format!("run --name many --log-driver syslog {options} busybox seq 1000")).ok();
    assert_eq!(host.docker("logs --tail 1 many").ok(), "1000");
    host.cluster.wait_logged("m1", "web", "from-task");
    let dropped = r#"swarm_log_dropped_lines_total{driver="syslog",reason="rotation"}"#;
    let retained = host.docker("logs many").ok().lines().count();
    eventually("the rotated lines are counted", || match host.metric(dropped) {
        count if count + retained as u64 == 1000 => Ok(()),
        count => Err(format!("{count} dropped, {retained} retained")),
    });
    let doctor = ctl("doctor").stdout;
    assert!(doctor.contains("syslog log forwarding") && doctor.contains("rotation"), "{doctor}");

    host.restart_daemon();
    let output = host.dir.path().join("messages");
    let _rsyslog = host.start_rsyslog(&output);
    let collector = Receiver::tcp(&host.cluster, "m1", 4318, Recorder::record_http);
    let expected = ["local3.info short|out", "local3.err short|err", "daemon.info task| from-task"];
    eventually("rsyslog has all retained lines once", || {
        let text = fs::read_to_string(&output).unwrap_or_default();
        let is_complete = expected.iter().all(|line| text.contains(line))
            && text.matches(" many|").count() == retained;
        if is_complete { Ok(()) } else { Err(text) }
    });
    let request = ["POST /v1/logs ", "x-token: secret", "from-task", "\x06stderr"];
    let attributes = [
        "swarm.stack.name\x12\x06\n\x04shop",
        "swarm.service.name\x12\x05\n\x03web",
        "swarm.task.slot\x12\x03\n\x011",
        "swarm.node.name\x12\x04\n\x02m1",
    ];
    collector.wait_for(&[request, attributes].concat());
}
