//! Fetches Git repositories using the node's `git` binary.

use std::io;
use std::path::{Component, Path};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use swarm_image::ImageStore;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

use crate::error::{BuildError, Result};

/// Maximum captured stderr of `git` in bytes. It is limited because `git` echoes server messages.
const MAX_STDERR_BYTES: usize = 4096;
/// Interval between disk space checks.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Environment for `git`. Restricts the protocols and ignores the node's configuration, including any helpers.
const GIT_ENV: [(&str, &str); 7] = [
    ("GIT_ALLOW_PROTOCOL", "git:http:https"),
    ("GIT_CONFIG_GLOBAL", "/dev/null"),
    ("GIT_CONFIG_SYSTEM", "/dev/null"),
    ("GIT_TERMINAL_PROMPT", "0"),
    // Abort if the server stalls for 60 seconds.
    ("GIT_HTTP_LOW_SPEED_LIMIT", "1"),
    ("GIT_HTTP_LOW_SPEED_TIME", "60"),
    ("HOME", "/nonexistent"),
];

/// A repository specified as `URL#REF:DIR`.
#[derive(Debug, PartialEq, Eq)]
pub struct Repository<'a> {
    url: &'a str,
    reference: &'a str,
    /// Subdirectory to use.
    pub subdir: &'a str,
}

impl<'a> Repository<'a> {
    /// Returns whether a source refers to a Git repository.
    pub fn is_git_url(text: &str) -> bool {
        let path = text.split(['#', '?']).next().unwrap_or_default();
        let is_remote = ["http://", "https://"].iter().any(|scheme| text.starts_with(scheme));
        ["git@", "git://", "ssh://"].iter().any(|scheme| text.starts_with(scheme))
            || (is_remote && path.ends_with(".git"))
    }

    /// Parses `URL#REF:DIR`. Fails for SSH URLs, query strings, and directories outside the repository.
    pub fn parse(text: &'a str) -> Result<Self> {
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (reference, dir) = fragment.split_once(':').unwrap_or((fragment, ""));
        let reference = if reference.is_empty() { "HEAD" } else { reference };
        let is_inside = Path::new(dir).components().all(|part| part != Component::ParentDir);
        match () {
            () if url.starts_with("git@") || url.starts_with("ssh://") => {
                let message = format!("Git over SSH is not supported: {url}");
                Err(BuildError::Rejected(message))
            }
            () if url.contains('?') || !is_inside => {
                let message = format!("invalid repository {text}: expected URL#REF:DIR");
                Err(BuildError::Rejected(message))
            }
            () => Ok(Self { url, reference, subdir: dir }),
        }
    }

    /// Checks out the repository into an empty directory on the image store's filesystem. The shallow `.git` directory
    /// is removed unless `keep_git_dir` is set.
    pub async fn fetch(&self, images: &ImageStore, dest: &Path, keep_git_dir: bool) -> Result<()> {
        tokio::select! {
            result = self.checkout(dest) => result?,
            error = wait_for_disk_full(images) => return Err(error),
        }
        if keep_git_dir {
            return Ok(());
        }
        let git_dir = dest.join(".git");
        tokio::fs::remove_dir_all(git_dir).await.map_err(BuildError::io("remove .git directory"))
    }

    async fn checkout(&self, dest: &Path) -> Result<()> {
        let fetch_args =
            |option| ["fetch", "-q", option, "--no-tags", "--", self.url, self.reference];
        self.run_git(dest, &["init", "-q", "--template="]).await?;
        match self.run_git(dest, &fetch_args("--depth=1")).await {
            // A static file server (the "dumb" HTTP protocol) cannot provide a shallow history.
            Err(_) if self.url.starts_with("http") => {
                self.run_git(dest, &fetch_args("--no-recurse-submodules")).await?;
            }
            result => result?,
        }
        self.run_git(dest, &["checkout", "-q", "FETCH_HEAD"]).await?;
        let submodule_args = ["submodule", "-q", "update", "--init", "--recursive", "--depth=1"];
        if dest.join(".gitmodules").is_file() {
            self.run_git(dest, &submodule_args).await?;
        }
        Ok(())
    }

    async fn run_git(&self, dir: &Path, args: &[&str]) -> Result<()> {
        let context = "run git on this node";
        let mut command = Command::new("git");
        command.args(args).current_dir(dir).process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        let mut git = command.envs(GIT_ENV).spawn().map_err(BuildError::io(context))?;
        let id = git.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let mut group = ProcessGroupGuard(id);
        let stderr = match git.stderr.take() {
            Some(output) => read_tail(output).await.map_err(BuildError::io(context))?,
            None => Vec::new(),
        };
        let status = git.wait().await.map_err(BuildError::io(context))?;
        group.0 = None;
        if status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&stderr);
        let reason = stderr.lines().last().unwrap_or_default().trim();
        Err(BuildError::Rejected(format!("failed to fetch {}: {reason}", self.url)))
    }
}

/// Kills the `git` process group on drop. Otherwise its child processes would keep fetching after the build is canceled.
struct ProcessGroupGuard(Option<Pid>);

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            // Fails if the processes have already exited.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

/// Reads to EOF and returns the last [`MAX_STDERR_BYTES`] bytes.
async fn read_tail(mut output: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let (mut tail, mut chunk) = (Vec::new(), vec![0; MAX_STDERR_BYTES]);
    loop {
        let count = output.read(&mut chunk).await?;
        if count == 0 {
            return Ok(tail);
        }
        tail.extend_from_slice(&chunk[..count]);
        tail.drain(..tail.len().saturating_sub(MAX_STDERR_BYTES));
    }
}

/// Completes when disk space runs out, because the server can send an unlimited amount of data.
async fn wait_for_disk_full(images: &ImageStore) -> BuildError {
    loop {
        if let Err(error) = images.check_disk_space() {
            return error.into();
        }
        tokio::time::sleep(DISK_CHECK_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keeps_tail_of_long_output() {
        let stderr = [&[b'x'; 3 * MAX_STDERR_BYTES][..], b"\nfatal: no"].concat();
        let tail = read_tail(stderr.as_slice()).await.unwrap();
        assert!(tail.len() == MAX_STDERR_BYTES && tail.ends_with(b"x\nfatal: no"));
    }

    #[test]
    fn parses_reference_and_subdirectory() {
        let parse =
            |text| Repository::parse(text).map(|repo| (repo.url, repo.reference, repo.subdir));
        let expected = ("https://a.example/x.git", "v1", "sub/dir");
        assert_eq!(parse("https://a.example/x.git#v1:sub/dir").unwrap(), expected);
        assert_eq!(parse("git://a.example/x").unwrap(), ("git://a.example/x", "HEAD", ""));
        for invalid in ["git@a.example:x", "git://a/x#:../y", "https://a/x.git?ref=y"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
        assert!(Repository::is_git_url("https://a.example/x.git#main"));
        assert!(!Repository::is_git_url("a.git") && !Repository::is_git_url("https://a.example/x"));
    }
}
