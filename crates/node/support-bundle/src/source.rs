//! Reads files and the output of commands, with limits on size and time.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tokio::time::timeout;

/// Maximum size of one file or output, in bytes.
pub const MAX_SIZE: u64 = 4 << 20;
const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);
const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The name of a file in the report, and its contents or the reason why it is missing.
pub type Output = (&'static str, io::Result<String>);

/// Reads the complete lines within the last `limit` bytes of a file. A partial line could end with
/// a part of a secret, which would not be recognized. Blocks.
pub fn read_tail(path: &Path, limit: u64) -> io::Result<String> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(limit);
    if start > 0 {
        file.seek(SeekFrom::Start(start))?;
    }

    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);

    if start == 0 {
        return Ok(text.into_owned());
    }
    let (_partial_line, lines) = text.split_once('\n').unwrap_or_default();
    Ok(lines.to_owned())
}

/// Runs a program and returns its output, up to the last complete line within [`MAX_SIZE`].
pub async fn run(program: &str, args: Vec<impl AsRef<OsStr>>) -> io::Result<String> {
    let mut command = Command::new(program);
    command.args(args).env_clear().env("PATH", SEARCH_PATH).kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());

    let mut child = command
        .spawn()
        .map_err(|error| io::Error::other(format!("failed to run {program}: {error}")))?;
    let stdout = child.stdout.take().ok_or_else(|| io::Error::other("output is not captured"))?;
    let mut stdout = stdout.take(MAX_SIZE);

    let read = async {
        let mut bytes = Vec::new();
        stdout.read_to_end(&mut bytes).await?;

        let text = String::from_utf8_lossy(&bytes);
        if stdout.limit() == 0 {
            let (lines, _partial_line) = text.rsplit_once('\n').unwrap_or_default();
            return Ok(format!("{lines}\n[truncated]\n"));
        }

        let status = child.wait().await?;
        if !status.success() && text.is_empty() {
            return Err(io::Error::other(format!("{program} failed ({status})")));
        }
        Ok(text.into_owned())
    };

    timeout(COMMAND_TIMEOUT, read)
        .await
        .map_err(|_| io::Error::other(format!("{program} timed out")))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn limits_output_to_complete_lines() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "first\nsecond\n").unwrap();
        assert_eq!(read_tail(file.path(), 9).unwrap(), "second\n");
        assert_eq!(read_tail(file.path(), 99).unwrap(), "first\nsecond\n");
        assert!(run("yes", vec!["ab"]).await.unwrap().ends_with("\nab\n[truncated]\n"));
        run("false", vec!["x"]).await.unwrap_err();
    }
}
