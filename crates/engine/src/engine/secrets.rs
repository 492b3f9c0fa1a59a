//! Sends secrets to a shim over its standard input, so that they are never written to disk.

use tokio::io::AsyncWriteExt;

use crate::plan::FileHeader;
use crate::spec::{SecretEnv, SecretFile};

/// Writes the secret variables as one line of JSON, then each file after its header.
pub(super) async fn send_secrets(
    input: &mut tokio::process::ChildStdin,
    env: &SecretEnv,
    files: &[SecretFile],
) -> std::io::Result<()> {
    input.write_all(&zeroize::Zeroizing::new(serde_json::to_vec(&*env.0)?)).await?;
    input.write_all(b"\n").await?;

    for file in files {
        let header = FileHeader {
            target: file.target.clone(),
            uid: file.uid,
            gid: file.gid,
            mode: file.mode,
            len: file.data.len(),
        };
        let mut line = serde_json::to_vec(&header)?;
        line.push(b'\n');
        input.write_all(&line).await?;
        input.write_all(&file.data).await?;
    }
    input.flush().await
}
