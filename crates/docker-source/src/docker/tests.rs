//! Tests of the client against scripted responses.

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;
use crate::Snapshot;

/// The start of a request line, and the status and body of its response.
type Script = Vec<(&'static str, u16, Vec<u8>)>;

fn scripted(script: Script) -> Docker {
    Docker::new(move || {
        let (client, server) = duplex(64 << 10);
        tokio::spawn(respond(server, script.clone()));
        async { Ok(Box::new(client) as Box<dyn Connection>) }.boxed()
    })
}

/// Ends the body by closing the connection, as Docker does for an exec.
async fn respond(mut stream: DuplexStream, script: Script) {
    let mut request = vec![0; 4096];
    let len = stream.read(&mut request).await.unwrap();
    let entry = script.iter().find(|(start, ..)| request[..len].starts_with(start.as_bytes()));
    let (_, status, body) = entry.unwrap();

    let head = format!("HTTP/1.1 {status} Status\r\n\r\n");
    stream.write_all(&[head.as_bytes(), body].concat()).await.unwrap();
    stream.shutdown().await.unwrap();
    let _ = stream.read_to_end(&mut request).await;
}

fn frame(stream_id: u8, payload: &[u8]) -> Vec<u8> {
    [&[stream_id, 0, 0, 0][..], &(payload.len() as u32).to_be_bytes(), payload].concat()
}

async fn exec(frames: &[u8], exit_code: i32, limit: usize) -> Result<Vec<u8>> {
    let state = format!(r#"{{"Running":false,"ExitCode":{exit_code}}}"#);
    let docker = scripted(vec![
        ("POST /containers/c1/exec ", 201, r#"{"Id":"e1"}"#.into()),
        ("POST /exec/e1/start ", 200, frames.to_vec()),
        ("GET /exec/e1/json ", 200, state.into()),
    ]);
    docker.exec_output("c1", &["cat"], limit).await
}

#[tokio::test]
async fn exec_returns_only_complete_output_of_a_successful_command() {
    let frames = [frame(1, b"a\0\xff"), frame(2, b"noise"), frame(1, b"\r\n")].concat();
    assert_eq!(exec(&frames, 0, 5).await.unwrap(), b"a\0\xff\r\n");

    assert!(matches!(exec(&frames, 0, 4).await, Err(DockerError::TooLarge)));
    let truncated = &frames[..frames.len() - 1];
    assert!(matches!(exec(truncated, 0, 5).await, Err(DockerError::ConnectionLost)));
    let error = exec(&frames, 3, 5).await.unwrap_err();
    assert_eq!(error.to_string(), "the command in Docker's container exited with code 3");
}

#[tokio::test]
async fn errors_have_the_status_and_no_control_characters() {
    let docker = scripted(vec![("GET ", 404, r#"{"message":"no\u001bservice"}"#.into())]);
    let error = docker.inspect_service("web").await.unwrap_err();
    assert!(error.is_not_found());
    assert_eq!(error.to_string(), "error response from Docker: no service");
}

#[tokio::test(start_paused = true)]
async fn silent_daemon_times_out() {
    let docker = Docker::new(|| {
        let (client, mut server) = duplex(4096);
        tokio::spawn(async move { server.read_to_end(&mut Vec::new()).await });
        async { Ok(Box::new(client) as Box<dyn Connection>) }.boxed()
    });
    assert!(matches!(docker.info().await, Err(DockerError::TimedOut(_))));
}

#[test]
fn response_with_too_many_values_is_rejected() {
    let body = format!("[{}0]", "0,".repeat(MAX_JSON_VALUES));
    assert!(matches!(decode_json::<Value>(body.as_bytes()), Err(DockerError::TooLarge)));
}

#[tokio::test]
async fn snapshot_requires_a_docker_manager() {
    let swarmd = scripted(vec![("GET /version ", 200, r#"{"Platform":{"Name":"swarmd"}}"#.into())]);
    assert!(matches!(Snapshot::read(&swarmd).await, Err(DockerError::NotDocker)));

    let worker = scripted(vec![
        ("GET /version ", 200, r#"{"Platform":{"Name":""}}"#.into()),
        ("GET /info ", 200, r#"{"Swarm":{"NodeID":"n1","ControlAvailable":false}}"#.into()),
    ]);
    assert_eq!(worker.info().await.unwrap().swarm.node_id, "n1");
    assert!(matches!(Snapshot::read(&worker).await, Err(DockerError::NotManager)));
}

#[tokio::test]
async fn data_in_an_anonymous_volume_blocks_the_stack_unless_it_is_discarded() {
    let [full, empty] = ["a", "b"].map(|digit| digit.repeat(64));
    let containers = serde_json::json!([{
        "Labels": {"com.docker.swarm.service.name": "shop_db"},
        "Mounts": [
            {"Name": "shop_data", "Destination": "/var/lib/postgresql"},
            {"Name": full, "Destination": "/var/lib/postgresql/data"},
            {"Name": empty, "Destination": "/cache"},
        ],
    }]);
    let usage = serde_json::json!({"Volumes": [
        {"Name": "shop_data", "UsageData": {"Size": 10}},
        {"Name": full, "UsageData": {"Size": 28_000_000}},
        {"Name": empty, "UsageData": {"Size": 0}},
    ]});
    let docker = scripted(vec![
        ("GET /containers/json", 200, containers.to_string().into_bytes()),
        ("GET /system/df", 200, usage.to_string().into_bytes()),
    ]);
    let volumes = crate::AnonymousVolume::list(&docker).await.unwrap();

    for (discarded, is_blocked) in [("shop_web", true), ("shop_db", false)] {
        let mut stacks = [stack_with_db_on("n1")];
        for volume in &volumes {
            volume.report(&mut stacks, &discarding(discarded));
        }

        let [finding] = &stacks[0].plan.findings[..] else { panic!("{stacks:?}") };
        let expected = "28MB in the anonymous volume at /var/lib/postgresql/data will not move.";
        assert!(finding.message.starts_with(expected), "{finding:?}");
        assert_eq!(stacks[0].is_blocked(), is_blocked, "{finding:?}");
    }
}

#[test]
fn task_whose_anonymous_volumes_are_unknown_blocks_the_stack() {
    let node = crate::SourceNode { id: "n1".into(), ..Default::default() };
    for (task_node, discarded, is_blocked) in
        [("n1", "shop_web", true), ("n1", "shop_db", false), ("n2", "shop_web", false)]
    {
        let mut stacks = [stack_with_db_on(task_node)];
        crate::AnonymousVolume::report_unlisted(&node, &mut stacks, &discarding(discarded));
        assert_eq!(stacks[0].is_blocked(), is_blocked, "{stacks:?}");
    }
}

fn stack_with_db_on(node: &str) -> crate::AssessedStack {
    let task = swarm_api::DockerTask {
        docker_node_id: node.into(),
        is_running: true,
        ..Default::default()
    };
    let service = swarm_api::MigratedService {
        name: "shop_db".into(),
        docker_tasks: vec![task],
        ..Default::default()
    };
    crate::AssessedStack { services: vec![service], ..Default::default() }
}

fn discarding(service: &str) -> swarm_rpc::MigrationChoices {
    let discard_anonymous_volumes = vec![service.to_owned()];
    swarm_rpc::MigrationChoices { discard_anonymous_volumes, ..Default::default() }
}
