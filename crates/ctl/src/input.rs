//! Command input: files, stdin (`-`) and confirmation prompts.

pub mod accept;
pub mod archive;
pub mod block_io;
pub mod env_file;
pub mod filter;
pub mod health;
pub mod key_file;
pub mod labels;
pub mod terminal;
pub mod time;

use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::output;

/// Maximum input size in bytes. Individual commands apply lower limits.
const MAX_INPUT_SIZE: u64 = 8 << 20;
/// Path prefixes that refer to this process's open file descriptors.
const FD_PREFIXES: [&str; 3] = ["/dev/fd/", "/proc/self/fd/", "/dev/stdin"];

/// Returns whether the path is a stream, such as a process substitution (`<(command)`) or a named
/// pipe.
pub fn is_stream(path: &str) -> bool {
    FD_PREFIXES.iter().any(|prefix| path.starts_with(prefix))
        || std::fs::metadata(path).is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}

/// Reads `file`, or stdin for `-`.
pub async fn read(file: &str) -> Result<Vec<u8>> {
    let name = file.to_owned();
    tokio::task::spawn_blocking(move || match name.as_str() {
        "-" => read_limited(std::io::stdin().lock()).context("failed to read stdin"),
        path => read_file(path),
    })
    .await?
}

/// Reads `file`, or stdin for `-`, as text.
pub async fn read_text(file: &str) -> Result<String> {
    swarm_text::decode(&read(file).await?).with_context(|| read_failure(file))
}

/// Reads a password or a token from `file`, or from stdin for `-`. It may be empty.
pub async fn read_credential(file: &str) -> Result<String> {
    swarm_text::decode_credential(&read(file).await?).with_context(|| read_failure(file))
}

/// Like [`read_credential`], but rejects an empty file. Returns an empty string if no file is
/// specified.
pub async fn read_secret(file: Option<&str>) -> Result<String> {
    let Some(file) = file else { return Ok(String::new()) };
    let secret = read_credential(file).await?;
    ensure!(!secret.is_empty(), "failed to read a secret from {file}: the file is empty");
    Ok(secret)
}

fn read_failure(file: &str) -> String {
    format!("failed to read {}", if file == "-" { "stdin" } else { file })
}

/// Reads a file, pipe or device to EOF. Any file type is allowed, because the user specified the
/// path.
pub fn read_file(path: &str) -> Result<Vec<u8>> {
    std::fs::File::open(path)
        .and_then(read_limited)
        .with_context(|| format!("failed to read {path}"))
}

/// Like [`read_file`], for text. The error does not name the file.
pub fn read_text_file(path: impl AsRef<Path>) -> io::Result<String> {
    let data = std::fs::File::open(path).and_then(read_limited)?;
    Ok(swarm_text::decode(&data)?)
}

fn read_limited(input: impl Read) -> io::Result<Vec<u8>> {
    let mut data = Vec::new();
    input.take(MAX_INPUT_SIZE + 1).read_to_end(&mut data)?;
    if data.len() as u64 > MAX_INPUT_SIZE {
        Err(io::Error::other(format!("input exceeds {MAX_INPUT_SIZE} bytes")))
    } else {
        Ok(data)
    }
}

/// Prompts for confirmation and returns whether the user entered `y` or `yes`. Fails if stdin is at
/// EOF.
pub async fn confirm(warning: &str) -> Result<bool> {
    confirm_with_hint(warning, "--force").await
}

/// Like [`confirm`], for a command that skips the prompt with `skip_flag`.
pub async fn confirm_with_hint(warning: &str, skip_flag: &str) -> Result<bool> {
    output::diagnostic(format_args!("{warning}. Are you sure you want to continue? [y/N]"));

    let reply = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).map(|_| line)
    });
    let reply = reply.await?.context("failed to read confirmation from stdin")?;

    if reply.is_empty() {
        anyhow::bail!("no confirmation on stdin: use {skip_flag} to skip the prompt");
    }
    Ok(is_yes(&reply))
}

/// Returns whether the reply to a prompt is affirmative.
pub fn is_yes(reply: &str) -> bool {
    matches!(reply.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_input_over_size_limit() {
        let error = format!("{:#}", read_file("/dev/zero").unwrap_err());
        assert_eq!(error, "failed to read /dev/zero: input exceeds 8388608 bytes");
    }

    #[test]
    fn reads_inherited_and_named_pipes() {
        let (reader, mut writer) = io::pipe().unwrap();
        io::Write::write_all(&mut writer, b"services: {}").unwrap();
        drop(writer);
        let path = format!("/dev/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&reader));
        assert!(is_stream(&path) && !is_stream("stack.yaml"));
        assert_eq!(read_file(&path).unwrap(), b"services: {}");

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pipe");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        let name = path.to_str().unwrap().to_owned();
        assert!(is_stream(&name));
        let reader = std::thread::spawn(move || read_file(&name).unwrap());
        std::fs::write(&path, "services: {}").unwrap();
        assert_eq!(reader.join().unwrap(), b"services: {}");
    }

    #[tokio::test]
    async fn secret_has_no_mark_or_line_end() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        for data in [&b"\xef\xbb\xbfpw\r\n"[..], b"\xff\xfep\0w\0\r\0\n\0"] {
            std::fs::write(path, data).unwrap();
            assert_eq!(read_secret(Some(path)).await.unwrap(), "pw");
        }

        std::fs::write(path, b"p\xf6w").unwrap();
        let error = format!("{:#}", read_secret(Some(path)).await.unwrap_err());
        assert!(error.starts_with(&format!("failed to read {path}: line 1: ")), "{error}");
    }

    #[test]
    fn accepts_only_y_and_yes() {
        assert!(["y", "Y\n", " yes\n"].iter().all(|reply| is_yes(reply)));
        assert!(!["", "\n", "n", "yep", "no"].iter().any(|reply| is_yes(reply)));
    }
}
