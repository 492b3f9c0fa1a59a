//! Git repositories as build contexts and as sources of `ADD`.

use std::path::{Component, Path};
use std::time::Duration;

use percent_encoding::percent_decode_str;
use swarm_git::protocol::CloneRequest;
use swarm_git::{ErrorKind, GitClient, SourceError};
use swarm_image::ImageStore;

use crate::error::{BuildError, Result};

/// Interval between disk space checks.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Build argument that keeps the `.git` directory of a context.
pub const KEEP_GIT_DIR_ARG: &str = "BUILDKIT_CONTEXT_KEEP_GIT_DIR";

/// A repository specified as `URL#REF:DIR`, or with
/// [queries](https://docs.docker.com/build/concepts/context/#url-queries) such as `URL?tag=v1`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Repository {
    url: String,
    /// Empty for the default branch.
    reference: String,
    /// Subdirectory to use.
    pub subdir: String,
    /// The start of the ID that the commit or tag must have. Empty accepts any.
    checksum: String,
    keep_git_dir: Option<bool>,
    skip_submodules: bool,
}

impl Repository {
    /// Returns whether a source refers to a Git repository.
    pub fn is_git_url(text: &str) -> bool {
        let path = text.split(['#', '?']).next().unwrap_or_default();
        let is_remote = ["http://", "https://"].iter().any(|scheme| text.starts_with(scheme));
        ["git@", "git://", "ssh://"].iter().any(|scheme| text.starts_with(scheme))
            || (is_remote && path.ends_with(".git"))
    }

    /// Parses a source. Fails for SSH URLs, unknown queries, and directories outside the repository.
    pub fn parse(text: &str) -> Result<Self> {
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (url, query) = url.split_once('?').unwrap_or((url, ""));
        let (reference, dir) = fragment.split_once(':').unwrap_or((fragment, ""));
        if url.starts_with("git@") || url.starts_with("ssh://") {
            return Err(BuildError::Rejected(format!("Git over SSH is not supported: {url}")));
        }

        let mut repository = Self {
            url: url.to_owned(),
            reference: reference.to_owned(),
            subdir: dir.to_owned(),
            ..Self::default()
        };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            repository.set_option(name, &percent_decode_str(value).decode_utf8_lossy())?;
        }

        if Path::new(&repository.subdir).components().any(|part| part == Component::ParentDir) {
            let message = format!("invalid repository {text}: expected URL#REF:DIR");
            return Err(BuildError::Rejected(message));
        }
        Ok(repository)
    }

    /// Applies a query of the URL, or a flag of the same name.
    pub fn set_option(&mut self, name: &str, value: &str) -> Result<()> {
        let full_name = |prefix: &str| format!("{prefix}{}", value.trim_start_matches(prefix));
        match name {
            "keep-git-dir" => self.keep_git_dir = Some(parse_bool(name, value)?),
            "submodules" => self.skip_submodules = !parse_bool(name, value)?,
            _ if value.is_empty() => {
                return Err(BuildError::Rejected(format!("Git option {name} has no value")));
            }
            "ref" => set_once(&mut self.reference, "ref", value)?,
            "tag" => set_once(&mut self.reference, "ref", &full_name("refs/tags/"))?,
            "branch" => set_once(&mut self.reference, "ref", &full_name("refs/heads/"))?,
            "subdir" => set_once(&mut self.subdir, name, value)?,
            "checksum" | "commit" => set_once(&mut self.checksum, "checksum", value)?,
            _ => {
                return Err(BuildError::Rejected(format!(
                    "Git option {name} is not supported: use ref, tag, branch, subdir, checksum, \
                     keep-git-dir or submodules"
                )));
            }
        }
        Ok(())
    }

    /// Checks out the repository into an empty directory on the image store's filesystem. The
    /// shallow `.git` directory is removed unless the URL, or else `keep_git_dir`, keeps it.
    pub async fn fetch(
        &self,
        git: &GitClient,
        images: &ImageStore,
        dest: &Path,
        keep_git_dir: bool,
    ) -> Result<()> {
        let git_ref = if self.reference.is_empty() { "HEAD" } else { self.reference.as_str() };
        let request = CloneRequest {
            url: self.url.clone(),
            git_ref: git_ref.to_owned(),
            checksum: self.checksum.clone(),
            keep_git_dir: self.keep_git_dir.unwrap_or(keep_git_dir),
            skip_submodules: self.skip_submodules,
        };
        tokio::select! {
            result = git.clone_to(&request, dest) => result.map_err(to_build_error),
            error = wait_for_disk_full(images) => Err(error),
        }
    }
}

fn set_once(field: &mut String, name: &str, value: &str) -> Result<()> {
    if !field.is_empty() && field.as_str() != value {
        return Err(BuildError::Rejected(format!("Git {name} conflicts: {field:?} vs {value:?}")));
    }
    value.clone_into(field);
    Ok(())
}

/// Parses the value of the option `name`. An option without a value is true.
pub fn parse_bool(name: &str, value: &str) -> Result<bool> {
    match value.to_lowercase().as_str() {
        "" | "1" | "t" | "true" => Ok(true),
        "0" | "f" | "false" => Ok(false),
        _ => Err(BuildError::Rejected(format!("invalid {name} {value:?}: expected true or false"))),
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
        for (suffix, expected) in [
            ("", ["", "", ""]),
            ("#v1:sub/dir", ["v1", "sub/dir", ""]),
            ("?tag=v1&subdir=a%20b&commit=12ab", ["refs/tags/v1", "a b", "12ab"]),
            ("?branch=refs/heads/main&keep-git-dir#:a", ["refs/heads/main", "a", ""]),
        ] {
            let actual = Repository::parse(&format!("https://a.example/x.git{suffix}")).unwrap();
            assert_eq!(actual.url, "https://a.example/x.git");
            assert_eq!([actual.reference, actual.subdir, actual.checksum], expected);
        }

        assert!(Repository::parse("git@a.example:x").is_err());
        for suffix in ["#:../y", "?subdir=..", "?ref=a#b", "?tag=a&branch=a", "?ref=", "?mtime=x"] {
            assert!(Repository::parse(&format!("git://a/x{suffix}")).is_err(), "{suffix}");
        }
        assert!(Repository::is_git_url("https://a.example/x.git#main"));
        assert!(!Repository::is_git_url("a.git") && !Repository::is_git_url("https://a.example/x"));
    }
}
