//! Test fixture: a volume plugin that stores volumes in directories and records its requests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::node::STEP_TIMEOUT;

#[derive(Clone)]
pub struct FakePlugin {
    pub socket: PathBuf,
    /// Directory with one subdirectory per volume.
    pub data: PathBuf,
    /// Requests that change state, as `METHOD VOLUME [ID]`.
    requests: watch::Sender<Vec<String>>,
    /// Response bodies by method. `None` never responds.
    overrides: Arc<Mutex<BTreeMap<String, Option<String>>>>,
}

impl FakePlugin {
    /// Serves `dir/NAME.sock` until the runtime stops.
    pub fn start(dir: &Path, name: &str) -> Self {
        let (socket, data) = (dir.join(format!("{name}.sock")), dir.join(format!("{name}-data")));
        std::fs::create_dir_all(&data).unwrap();
        let listener = UnixListener::bind(&socket).unwrap();
        let plugin = Self { socket, data, requests: Default::default(), overrides: Arc::default() };
        let server = plugin.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(server.clone().serve(stream));
            }
        });
        plugin
    }

    /// Sets the response body of a method. `None` makes it hang.
    pub fn set_response(&self, method: &str, body: Option<&str>) {
        self.overrides.lock().insert(method.to_owned(), body.map(str::to_owned));
    }

    pub fn requests(&self) -> Vec<String> {
        self.requests.borrow().clone()
    }

    /// Waits until the plugin has received `count` requests that change state, and returns them.
    pub async fn wait_for_requests(&self, count: usize) -> Vec<String> {
        let mut requests = self.requests.subscribe();
        let received = requests.wait_for(|requests| requests.len() >= count);
        let _ = tokio::time::timeout(STEP_TIMEOUT, received).await;
        self.requests()
    }

    async fn serve(self, stream: UnixStream) -> std::io::Result<()> {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while stream.read_line(&mut head).await? > "\r\n".len() {}
        let Some(path) = head.split(' ').nth(1) else { return Ok(()) };
        let method = path.rsplit('.').next().unwrap();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.unwrap().parse().unwrap()];
        stream.read_exact(&mut body).await?;
        let request: Value = serde_json::from_slice(&body).unwrap();
        let [name, id] = ["Name", "ID"].map(|field| request[field].as_str().unwrap_or_default());
        if ["Create", "Remove", "Mount", "Unmount"].contains(&method) {
            let line = format!("{method} {name} {id}").trim_end().to_owned();
            self.requests.send_modify(|requests| requests.push(line));
        }
        let custom = self.overrides.lock().get(method).cloned();
        let body = match custom {
            Some(Some(body)) => body,
            Some(None) => std::future::pending().await,
            None => self.respond(method, name).to_string(),
        };
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes()).await
    }

    fn respond(&self, method: &str, name: &str) -> Value {
        let dir = self.data.join(name);
        match method {
            "Activate" => json!({"Implements": ["VolumeDriver"]}),
            "Capabilities" => json!({"Capabilities": {"Scope": "global"}}),
            "Create" => json!({"Err": std::fs::create_dir(dir).err().map(|e| e.to_string())}),
            "List" => {
                let names = std::fs::read_dir(&self.data).unwrap().map(|e| e.unwrap().file_name());
                let volumes = names.map(|name| json!({"Name": name.to_str()}));
                json!({"Volumes": volumes.collect::<Vec<_>>()})
            }
            _ if !dir.exists() => json!({"Err": "no such volume"}),
            "Remove" => json!({"Err": std::fs::remove_dir_all(dir).err().map(|e| e.to_string())}),
            "Get" => json!({"Volume": {"Name": name, "Status": {"size": 1}}}),
            _ => json!({"Mountpoint": dir, "Err": ""}),
        }
    }
}
