//! The user's side of a container's streams: what is typed goes there, what it writes is shown here.

mod raw_mode;

use std::io::IsTerminal;

use anyhow::{Result, bail};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use swarm_api::detach_keys::DetachKeys;
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, WriteHalf, split, stderr, stdin, stdout,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::raw_mode::RawMode;
use crate::engine::{Engine, path};
use crate::error::terminated as terminated_by_signal;

/// Bytes that are passed on at once.
const BUFFER_SIZE: usize = 64 << 10;
/// The head of a frame: the stream in its first byte, the length in its last four. See `/containers/{id}/attach`.
const HEADER_LEN: usize = 8;
const STDERR: u8 = 2;

/// How a user and a container are connected.
#[derive(Debug, Clone)]
pub struct StreamOptions {
    /// Whether standard input is passed on.
    pub attach_stdin: bool,
    /// Whether the container's side is a terminal.
    pub tty: bool,
    /// The keys that leave the container.
    pub keys: DetachKeys,
    /// Whether signals to this program are passed on. Otherwise SIGTERM ends it.
    pub proxy_signals: bool,
}

/// Why a connection has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum StreamEnd {
    /// The other side has.
    Closed,
    /// The user has left it.
    Detached,
}

impl StreamOptions {
    /// Refuses a terminal without a keyboard for it.
    pub fn validate(&self) -> Result<()> {
        if self.tty && self.attach_stdin && !std::io::stdin().is_terminal() {
            bail!("the input is no terminal: leave -t out, or -i");
        }
        Ok(())
    }

    /// Passes everything on until the other side has ended, or the user has left it. `terminal` has the size of the user's while
    /// that lasts.
    pub async fn run(
        self,
        connection: TokioIo<Upgraded>,
        terminal: RemoteTty,
    ) -> Result<StreamEnd> {
        let is_raw = self.attach_stdin && self.tty;
        let _raw_mode = is_raw.then(RawMode::enable).transpose()?;
        let _resize_task =
            self.tty.then(|| AbortOnDropHandle::new(tokio::spawn(terminal.sync_size())));
        let (mut reader, writer) = split(connection);
        let detached = CancellationToken::new();
        let keys = is_raw.then_some(self.keys);
        let input_task =
            tokio::spawn(send_input(writer, self.attach_stdin, keys, detached.clone()));
        let _input_task = AbortOnDropHandle::new(input_task);
        let mut terminated = signal(SignalKind::terminate())?;
        let output = async {
            if self.tty { copy_raw(&mut reader).await } else { copy_multiplexed(&mut reader).await }
        };
        tokio::select! {
            result = output => result?,
            _ = terminated.recv(), if !self.proxy_signals => return Err(terminated_by_signal()),
        }
        if !detached.is_cancelled() {
            return Ok(StreamEnd::Closed);
        }
        // What comes next does not belong to the line that was left.
        stderr().write_all(b"\r\n").await?;
        Ok(StreamEnd::Detached)
    }
}

/// Copies so many bytes, or all that there are. Returns how many.
async fn copy(
    reader: &mut (impl AsyncRead + Unpin),
    writer: &mut (impl AsyncWrite + Unpin),
    count: u64,
) -> std::io::Result<u64> {
    let (mut buffer, mut remaining) = (vec![0; BUFFER_SIZE], count);
    while remaining > 0 {
        let limit = usize::try_from(remaining).unwrap_or(BUFFER_SIZE).min(BUFFER_SIZE);
        let read = reader.read(&mut buffer[..limit]).await?;
        if read == 0 {
            break;
        }
        writer.write_all(&buffer[..read]).await?;
        writer.flush().await?;
        remaining -= read as u64;
    }
    Ok(count - remaining)
}

/// Shows what a terminal shows, until its end.
pub async fn copy_raw(reader: &mut (impl AsyncRead + Unpin)) -> std::io::Result<()> {
    copy(reader, &mut stdout(), u64::MAX).await.map(drop)
}

/// Shows frames, each on the stream that it belongs to, until there are no more.
pub async fn copy_multiplexed(reader: &mut (impl AsyncRead + Unpin)) -> std::io::Result<()> {
    let (mut out, mut err) = (stdout(), stderr());
    let mut header = [0; HEADER_LEN];
    while reader.read(&mut header[..1]).await? > 0 {
        reader.read_exact(&mut header[1..]).await?;
        let length = u32::from_be_bytes([header[4], header[5], header[6], header[7]]).into();
        let copied = if header[0] == STDERR {
            copy(reader, &mut err, length).await?
        } else {
            copy(reader, &mut out, length).await?
        };
        if copied < length {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

/// Sends what is typed, until its end. The other side looks for the keys too, and lets the user go.
async fn send_input(
    mut writer: WriteHalf<TokioIo<Upgraded>>,
    attach_stdin: bool,
    mut keys: Option<DetachKeys>,
    detached: CancellationToken,
) {
    let (mut stdin, mut buffer) = (stdin(), vec![0; BUFFER_SIZE]);
    while attach_stdin && let Ok(count @ 1..) = stdin.read(&mut buffer).await {
        let input = &buffer[..count];
        if keys.as_mut().is_some_and(|keys| keys.filter(input).is_none()) {
            detached.cancel();
        }
        if writer.write_all(input).await.is_err() || writer.flush().await.is_err() {
            return;
        }
    }
    // The end of the input. The output goes on.
    let _ = writer.shutdown().await;
}

/// The terminal of a container or a command, whose size follows that of the user's.
pub struct RemoteTty {
    engine: Engine,
    /// `containers` or `exec`.
    kind: &'static str,
    id: String,
}

impl RemoteTty {
    pub fn for_container(engine: &Engine, id: &str) -> Self {
        Self { engine: engine.clone(), kind: "containers", id: id.to_owned() }
    }

    pub fn for_exec(engine: &Engine, id: &str) -> Self {
        Self { engine: engine.clone(), kind: "exec", id: id.to_owned() }
    }

    async fn sync_size(self) {
        let Ok(mut changed) = signal(SignalKind::window_change()) else { return };
        loop {
            let [height, width] = size().map(|side| side.to_string());
            let size = [("h", height.as_str()), ("w", width.as_str())];
            // One that has ended needs no size.
            let path = path(&[self.kind, &self.id, "resize"], &size);
            let _ = self.engine.post(path, &Value::Null).await;
            if changed.recv().await.is_none() {
                return;
            }
        }
    }
}

/// Rows and columns of the user's terminal. 0 by 0 if there is none.
pub fn size() -> [u16; 2] {
    terminal_size::terminal_size().map_or([0, 0], |(width, height)| [height.0, width.0])
}
