//! Runs a command in a Docker container. The output can be a secret, so no error contains it.

use std::time::Duration;

use hyper::Request;
use serde::Deserialize;
use serde_json::json;
use swarm_client::engine::{api_path, with_json};
use swarm_docker_types::response::IdResponse;

use super::{Docker, DockerError, Result, TIMEOUT, read_body, within};

/// Length of a frame header. The first byte is the stream ID, and the last four bytes are the
/// payload length.
const HEADER_LEN: usize = 8;
const STDOUT_STREAM_ID: u8 = 1;
/// Docker can end the output before it records the exit code.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_EXIT_POLLS: usize = 50;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ExecState {
    running: bool,
    exit_code: Option<i32>,
}

impl Docker {
    /// Runs `command` as the container's user, and returns its exact standard output. Fails unless
    /// it exits with code 0 within a minute, and writes at most `limit` bytes.
    pub async fn exec_output(
        &self,
        container_id: &str,
        command: &[&str],
        limit: usize,
    ) -> Result<Vec<u8>> {
        let path = api_path(&["containers", container_id, "exec"], &[]);
        let exec: IdResponse =
            self.post(path, &json!({"Cmd": command, "AttachStdout": true})).await?;

        let path = api_path(&["exec", &exec.id, "start"], &[]);
        let request = with_json(Request::post(path), &json!({"Detach": false, "Tty": false}))?;
        // In the worst case, each byte has a frame.
        let framed_limit = limit.saturating_mul(HEADER_LEN + 1);
        let exchange = async { read_body(self.send(request).await?, framed_limit).await };
        let frames = within(TIMEOUT, exchange).await?;

        let exit_code = within(TIMEOUT, self.exit_code(&exec.id)).await?;
        if exit_code != Some(0) {
            return Err(DockerError::ExecFailed { exit_code });
        }

        let output = stdout(&frames)?;
        if output.len() > limit {
            return Err(DockerError::TooLarge);
        }
        Ok(output)
    }

    async fn exit_code(&self, exec_id: &str) -> Result<Option<i32>> {
        for _ in 0..MAX_EXIT_POLLS {
            let state: ExecState = self.get(api_path(&["exec", exec_id, "json"], &[])).await?;
            if !state.running {
                return Ok(state.exit_code);
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
        Ok(None)
    }
}

/// Joins the payloads of the frames of standard output.
fn stdout(mut frames: &[u8]) -> Result<Vec<u8>> {
    let mut output = Vec::new();
    while !frames.is_empty() {
        let (header, rest) =
            frames.split_first_chunk::<HEADER_LEN>().ok_or(DockerError::ConnectionLost)?;
        let [stream_id, _, _, _, length @ ..] = *header;
        let length = u32::from_be_bytes(length) as usize;
        let (payload, rest) = rest.split_at_checked(length).ok_or(DockerError::ConnectionLost)?;

        if stream_id == STDOUT_STREAM_ID {
            output.extend_from_slice(payload);
        }
        frames = rest;
    }
    Ok(output)
}
