//! A SeaweedFS S3 server with one bucket.

use std::process::Command;

use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::command::Outcome;
use crate::external::{BackgroundProcess, find_tool};
use crate::isolation::isolate_network;
use crate::wait::eventually;

/// Address of the server, which does not depend on the subnet of a lab.
const ADDRESS: &str = "192.0.2.1";
const HTTPS_PORT: u16 = 8443;
const BUCKET: &str = "backups";

/// A running server, which is stopped on drop.
#[derive(Debug)]
pub struct S3Server {
    _process: BackgroundProcess,
    _data: TempDir,
    _keys: Option<TempDir>,
}

impl S3Server {
    /// Environment variables with the credentials.
    pub const CREDENTIALS: [(&str, &str); 2] =
        [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test-secret-key")];

    /// Moves the calling thread to a network namespace without internet access and starts the
    /// server in it. Call this before creating a cluster.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Like [`Self::start`], but also serves [`Self::https_url`]. Returns the certificate too.
    pub fn start_with_tls() -> (Self, String) {
        let identity = rcgen::generate_simple_self_signed([ADDRESS.to_owned()]).unwrap();
        let dir = TempDir::new_in("/var/tmp").expect("failed to create directory for the key");
        let (certificate, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
        std::fs::write(&certificate, identity.cert.pem()).unwrap();
        std::fs::write(&key, identity.signing_key.serialize_pem()).unwrap();

        let server = Self::start_with(&[
            format!("-s3.port.https={HTTPS_PORT}"),
            format!("-s3.cert.file={}", certificate.display()),
            format!("-s3.key.file={}", key.display()),
        ]);
        (Self { _keys: Some(dir), ..server }, identity.cert.pem())
    }

    fn start_with(flags: &[String]) -> Self {
        isolate_network();
        Outcome::run(Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"])).ok();
        let data = TempDir::new_in("/var/tmp").expect("failed to create data directory");

        let mut weed = Command::new("unshare");
        // The server creates sockets with fixed names in /tmp. Open the program first, in case it
        // is in /tmp too.
        let script = r#"exec 3<"$0" && mount -t tmpfs tmpfs /tmp && exec /dev/fd/3 "$@""#;
        weed.args(["--mount", "sh", "-c", script]).arg(find_tool("weed"));
        weed.args(["server", "-s3", "-master.volumeSizeLimitMB=512", "-volume.max=100"]);
        weed.arg(format!("-ip={ADDRESS}")).arg(format!("-dir={}", data.path().display()));

        let process = BackgroundProcess::start(weed.args(flags).envs(Self::CREDENTIALS));
        eventually("the S3 server accepts an object", create_bucket);
        Self { _process: process, _data: data, _keys: None }
    }

    /// Adds a route to the server on every host of a cluster.
    pub fn connect(&self, cluster: &Cluster) {
        let route = format!("ip route replace {ADDRESS} via {}", cluster.lab().machine_address());
        for host in cluster.lab().hosts() {
            cluster.run_on_host(&host.name, &route).ok();
        }
    }

    /// Makes the server unreachable for every host of a cluster, until [`Self::connect`].
    pub fn disconnect(&self, cluster: &Cluster) {
        for host in cluster.lab().hosts() {
            cluster
                .run_on_host(&host.name, &format!("ip route replace unreachable {ADDRESS}"))
                .ok();
        }
    }

    /// Returns the URL of the bucket of [`Self::start_with_tls`].
    pub fn https_url(&self) -> String {
        format!("https://{ADDRESS}:{HTTPS_PORT}/{BUCKET}")
    }

    /// Makes the bucket keep the versions of its objects.
    pub fn enable_versioning(&self) {
        Outcome::run(rclone().args(["backend", "versioning", &remote(), "Enabled"])).ok();
    }

    /// Returns the URL of a prefix in the bucket, in restic's syntax.
    pub fn url(&self, prefix: &str) -> String {
        format!("s3:http://{ADDRESS}:8333/{BUCKET}/{prefix}")
    }
}

fn create_bucket() -> Result<(), String> {
    let outcome = Outcome::run(rclone().args(["copy", "/etc/passwd", &remote()]));
    if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
}

fn rclone() -> Command {
    let mut rclone = Command::new(find_tool("rclone"));
    rclone.env_clear().envs(S3Server::CREDENTIALS);
    rclone.args(["--config=", "--retries=1", "--low-level-retries=1", "--timeout=10s"]);
    rclone
}

/// Returns the bucket in rclone's syntax.
fn remote() -> String {
    format!(":s3,provider=Other,env_auth,endpoint='http://{ADDRESS}:8333':{BUCKET}")
}
