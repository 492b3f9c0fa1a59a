//! Locations of backup targets and their repositories. URLs have the syntax of restic's `--repo`
//! option.

/// Repository of cluster snapshots, relative to the target.
pub const CLUSTER_REPOSITORY: &str = "cluster";
/// Directory with the repositories of volumes, relative to the target.
pub const VOLUMES_DIR: &str = "volumes";
/// Maximum length of a URL, in bytes.
const MAX_URL_LEN: usize = 1024;

/// A parsed target or repository URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location<'a> {
    /// Absolute path on the node that accesses the repository.
    Directory(&'a str),
    S3 {
        /// `http` or `https`.
        scheme: &'a str,
        /// Host with an optional port.
        host: &'a str,
        bucket: &'a str,
        /// Key prefix without leading or trailing slashes. May be empty.
        prefix: &'a str,
    },
}

/// Error for an invalid backup URL. It omits the URL, which may contain credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid backup URL: expected s3:HOST/BUCKET[/PREFIX], s3:http://HOST:PORT/BUCKET[/PREFIX] or \
     an absolute directory path, without credentials, spaces or \"..\""
)]
pub struct InvalidUrl;

impl<'a> Location<'a> {
    /// Parses a URL.
    pub fn parse(url: &'a str) -> Result<Self, InvalidUrl> {
        let has_dots = url.split('/').any(|part| matches!(part, "." | ".."));
        if url.len() > MAX_URL_LEN || has_dots || url.contains(char::is_control) {
            return Err(InvalidUrl);
        }
        if url.starts_with('/') {
            return Ok(Self::Directory(url));
        }

        let rest = url.strip_prefix("s3:").filter(|rest| !rest.contains(['@', '?', '#', ' ']));
        let rest = rest.ok_or(InvalidUrl)?;
        let (scheme, rest) = rest.split_once("://").unwrap_or(("https", rest));
        let (host, path) = rest.split_once('/').ok_or(InvalidUrl)?;
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        if !matches!(scheme, "http" | "https") || host.is_empty() || bucket.is_empty() {
            return Err(InvalidUrl);
        }
        Ok(Self::S3 { scheme, host, bucket, prefix: prefix.trim_matches('/') })
    }
}

/// Returns the repository of a volume, relative to the target.
pub fn volume_repository(volume: &str) -> String {
    format!("{VOLUMES_DIR}/{volume}")
}

/// Returns the repository of a stack's archives, relative to the target.
pub fn stack_repository(stack: &str) -> String {
    format!("stacks/{stack}")
}

/// Returns the URL of a repository within a target.
pub fn repository_url(target_url: &str, repository: &str) -> String {
    format!("{}/{repository}", target_url.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_restic_urls() {
        let s3 = |scheme, host, prefix| Ok(Location::S3 { scheme, host, bucket: "b", prefix });
        assert_eq!(Location::parse("s3:example.com/b"), s3("https", "example.com", ""));
        assert_eq!(Location::parse("s3:http://h:9000/b/x/y/"), s3("http", "h:9000", "x/y"));
        assert_eq!(Location::parse("/mnt/backups"), Ok(Location::Directory("/mnt/backups")));
        for url in ["", "dir", "s3:h", "s3://b/x", "s3:u:p@h/b", "s3:ftp://h/b", "/a/../b"] {
            assert_eq!(Location::parse(url), Err(InvalidUrl), "{url}");
        }
    }
}
