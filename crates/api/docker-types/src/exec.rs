//! Exec requests and responses.

use serde::{Deserialize, Serialize};

use crate::wire::objects;

/// Request body of `POST /containers/{id}/exec`.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CreateRequest {
    pub cmd: Vec<String>,
    pub env: Vec<String>,
    pub working_dir: String,
    pub user: String,
    pub privileged: bool,
    pub tty: bool,
    /// Rows and columns of the terminal.
    pub console_size: Option<[u16; 2]>,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    pub detach_keys: String,
}

/// Request body of `POST /exec/{id}/start`.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct StartRequest {
    pub detach: bool,
    pub tty: bool,
    /// Extension that starts the command before upgrading the connection, so that the response
    /// status reports a failure.
    pub start_first: bool,
}

objects! {
    /// Response of `GET /exec/{id}/json`.
    pub struct ExecInspect {
        id: String as "ID",
        running: bool,
        /// `None` until the command has exited.
        exit_code: Option<i32>,
        process_config: ProcessConfig,
        open_stdin: bool,
        open_stderr: bool,
        open_stdout: bool,
        can_remove: bool,
        container_id: String as "ContainerID",
        detach_keys: String,
        pid: i32,
    }
}

/// Command of an exec instance.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessConfig {
    pub tty: bool,
    pub entrypoint: String,
    pub arguments: Vec<String>,
    pub privileged: bool,
    pub user: String,
}
