//! A Git server on a lab host: `git http-backend` behind a web server with basic authentication,
//! and sshd. The servers exit with the lab.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use crate::cluster::Cluster;
use crate::command::Outcome;
use crate::external::find_on_path;

const CGI_SCRIPT: &str = include_str!("git_server.sh");
const HTTP_PORT: u16 = 8418;
const PUBLIC_PORT: u16 = 8419;
const SSH_PORT: u16 = 2222;

/// Serves the repositories in one directory.
pub struct GitServer {
    dir: PathBuf,
    address: String,
}

impl GitServer {
    /// User name and password for HTTP.
    pub const CREDENTIALS: &str = "deploy:t0ps3cret";

    /// Starts the HTTP server on `node`. It keeps running if the node's daemon is killed.
    pub fn start(cluster: &Cluster, node: &str) -> Self {
        let server = Self { dir: cluster.lab().dir().join("git"), address: cluster.address(node) };
        server.write("www/cgi-bin/git", CGI_SCRIPT);
        fs::set_permissions(server.path("www/cgi-bin/git"), Permissions::from_mode(0o755))
            .expect("failed to set permissions");
        server.write("httpd.conf", &format!("/:{}\n", Self::CREDENTIALS));

        let dir = server.dir.display();
        let start = format!("busybox httpd -p {HTTP_PORT} -h {dir}/www -c {dir}/httpd.conf");
        cluster.run_on_host(node, &start).ok();
        server
    }

    /// Starts a second HTTP server on the same `node`, which requires no credentials.
    pub fn start_public(&self, cluster: &Cluster, node: &str) {
        let start =
            format!("busybox httpd -p {PUBLIC_PORT} -h {}/www -c /dev/null", self.dir.display());
        cluster.run_on_host(node, &start).ok();
    }

    /// Returns the URL of a repository on the server of [`Self::start_public`].
    pub fn public_url(&self, repository: &str) -> String {
        format!("http://{}:{PUBLIC_PORT}/cgi-bin/git/{repository}.git", self.address)
    }

    /// Starts sshd on `node`, which must be the node of the HTTP server. Creates the files
    /// `user_key` and `known_hosts`.
    pub fn start_ssh(&self, cluster: &Cluster, node: &str) {
        let dir = self.dir.display();
        let sshd = find_on_path("sshd");
        let script = format!(
            "cd {dir} && ssh-keygen -q -t ed25519 -N '' -f host_key && ssh-keygen -q -t ed25519 \
             -N '' -f user_key && echo \"[{}]:{SSH_PORT} $(cat host_key.pub)\" >known_hosts && \
             mkdir -p /run/sshd && {} -f /dev/null -p {SSH_PORT} -h {dir}/host_key -o \
             PidFile=none -o UsePAM=no -o StrictModes=no -o AuthorizedKeysFile={dir}/user_key.pub",
            self.address,
            sshd.display()
        );
        cluster.run_on_host(node, &script).ok();
    }

    /// Returns the HTTP URL of a repository.
    pub fn http_url(&self, repository: &str) -> String {
        format!("http://{}:{HTTP_PORT}/cgi-bin/git/{repository}.git", self.address)
    }

    /// Returns the SSH URL of a repository.
    pub fn ssh_url(&self, repository: &str) -> String {
        format!("ssh://root@{}:{SSH_PORT}{}/{repository}.git", self.address, self.dir.display())
    }

    /// Returns a path in the server's directory. The working copy of a repository has the
    /// repository's name.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Writes a file at [`Self::path`].
    pub fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("path should have a parent"))
            .and_then(|()| fs::write(&path, text))
            .expect("failed to write file");
    }

    /// Removes a file at [`Self::path`].
    pub fn remove(&self, name: &str) {
        fs::remove_file(self.path(name)).expect("failed to remove file");
    }

    /// Commits the working copy with this `compose.yaml` and pushes it. Creates the repository if
    /// needed. Returns the commit ID.
    pub fn push(&self, repository: &str, compose: &str) -> String {
        self.commit(repository, compose, "")
    }

    /// Like [`Self::push`], but replaces the latest commit.
    pub fn force_push(&self, repository: &str, compose: &str) -> String {
        self.commit(repository, compose, "--amend")
    }

    fn commit(&self, repository: &str, compose: &str, flags: &str) -> String {
        self.write(&format!("{repository}/compose.yaml"), compose);
        let script = format!(
            "{{ [ -d .git ] || {{ git init -q -b main && git init -q -b main --bare \
             ../{repository}.git; }}; }} && git add -A && git -c user.name=test -c \
             user.email=test@example.com commit -q --allow-empty -m change {flags} && git push -q \
             --force ../{repository}.git main && git rev-parse HEAD"
        );
        let mut shell = Command::new("sh");
        shell.args(["-c", &script]).current_dir(self.path(repository));
        Outcome::run(shell.env("GIT_CONFIG_GLOBAL", "/dev/null")).ok()
    }
}
