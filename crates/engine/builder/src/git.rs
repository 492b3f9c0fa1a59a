//! Git repositories as build contexts and as sources of `ADD`.

use std::path::{Component, Path};
use std::time::Duration;

use swarm_git::protocol::CloneRequest;
use swarm_git::{ErrorKind, GitClient, SourceError};
use swarm_image::ImageStore;

use crate::error::{BuildError, Result};

/// Interval between disk space checks.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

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

    /// Parses `URL#REF:DIR`. Fails for SSH URLs, query strings, and directories outside the
    /// repository.
    pub fn parse(text: &'a str) -> Result<Self> {
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (reference, dir) = fragment.split_once(':').unwrap_or((fragment, ""));
        let reference = if reference.is_empty() { "HEAD" } else { reference };

        if url.starts_with("git@") || url.starts_with("ssh://") {
            return Err(BuildError::Rejected(format!("Git over SSH is not supported: {url}")));
        }
        let is_inside = Path::new(dir).components().all(|part| part != Component::ParentDir);
        if url.contains('?') || !is_inside {
            let message = format!("invalid repository {text}: expected URL#REF:DIR");
            return Err(BuildError::Rejected(message));
        }
        Ok(Self { url, reference, subdir: dir })
    }

    /// Checks out the repository into an empty directory on the image store's filesystem. The
    /// shallow `.git` directory is removed unless `keep_git_dir` is set.
    pub async fn fetch(
        &self,
        git: &GitClient,
        images: &ImageStore,
        dest: &Path,
        keep_git_dir: bool,
    ) -> Result<()> {
        let request = CloneRequest {
            url: self.url.to_owned(),
            git_ref: self.reference.to_owned(),
            keep_git_dir,
        };
        tokio::select! {
            result = git.clone_to(&request, dest) => result.map_err(to_build_error),
            error = wait_for_disk_full(images) => Err(error),
        }
    }
}

fn to_build_error(error: SourceError) -> BuildError {
    match error.kind {
        ErrorKind::Internal => BuildError::io("run git on this node")(std::io::Error::other(error)),
        _ => BuildError::Rejected(error.message),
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
