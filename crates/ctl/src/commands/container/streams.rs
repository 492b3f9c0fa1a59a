//! Client side of attach and exec streams: forwards stdin to the container and prints its output.

mod frames;

use std::io::IsTerminal;

use anyhow::{Context, Result, bail};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use swarm_client::engine::Engine;
use swarm_platform::signal::{SignalKind, signal};
use swarm_platform::terminal::InputMode;
use swarm_spec::detach_keys::DetachKeys;
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, WriteHalf, split, stderr, stdin, stdout,
};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::frames::{Frames, Run};
use crate::error::terminated as terminated_by_signal;

/// Size of the copy buffer in bytes.
const BUFFER_SIZE: usize = 64 << 10;

/// Options for attaching to the streams of a container or exec instance.
#[derive(Debug, Clone)]
pub struct StreamOptions {
    /// Whether stdin is forwarded.
    pub attach_stdin: bool,
    /// Whether the remote process has a TTY.
    pub tty: bool,
    /// Detach key sequence.
    pub detach_keys: DetachKeys,
    /// Whether signals are forwarded. If not, SIGTERM terminates `swarmctl`.
    pub proxy_signals: bool,
}

/// Reason that an attached connection closed.
#[derive(Debug, PartialEq, Eq)]
pub enum StreamEnd {
    /// The remote side closed the stream.
    Closed,
    /// The user entered the detach key sequence.
    Detached,
}

impl StreamOptions {
    /// Fails if an interactive TTY is requested but stdin is not a terminal.
    pub fn validate(&self) -> Result<()> {
        if self.tty && self.attach_stdin && !std::io::stdin().is_terminal() {
            bail!("the input device is not a TTY: omit -t or -i");
        }
        Ok(())
    }

    /// Relays the streams until the remote side closes or the user detaches. Keeps `terminal` sized
    /// to the local terminal.
    pub async fn relay(
        self,
        connection: TokioIo<Upgraded>,
        terminal: RemoteTty,
    ) -> Result<StreamEnd> {
        let is_raw = self.attach_stdin && self.tty;
        let _raw_mode =
            is_raw.then(InputMode::raw).transpose().context("failed to set terminal attributes")?;
        let _resize_task =
            self.tty.then(|| AbortOnDropHandle::new(tokio::spawn(terminal.sync_size())));

        let (mut reader, writer) = split(connection);
        let detached = CancellationToken::new();
        let keys = is_raw.then_some(self.detach_keys);
        let input_task =
            tokio::spawn(send_input(writer, self.attach_stdin, keys, detached.clone()));
        let _input_task = AbortOnDropHandle::new(input_task);

        let mut sigterm = signal(SignalKind::terminate())?;
        let output = async {
            if self.tty { copy_raw(&mut reader).await } else { copy_multiplexed(&mut reader).await }
        };
        tokio::select! {
            result = output => result?,
            _ = sigterm.recv(), if !self.proxy_signals => return Err(terminated_by_signal()),
        }

        if !detached.is_cancelled() {
            return Ok(StreamEnd::Closed);
        }
        // Start a new line, so that the next prompt does not follow the container's output.
        stderr().write_all(b"\r\n").await?;
        Ok(StreamEnd::Detached)
    }
}

async fn print(writer: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> std::io::Result<()> {
    writer.write_all(data).await?;
    writer.flush().await
}

/// Copies raw TTY output to stdout until EOF.
pub async fn copy_raw(reader: &mut (impl AsyncRead + Unpin)) -> std::io::Result<()> {
    let mut out = stdout();
    let mut buffer = vec![0; BUFFER_SIZE];
    while let len @ 1.. = reader.read(&mut buffer).await? {
        print(&mut out, &buffer[..len]).await?;
    }
    Ok(())
}

/// Demultiplexes frames to stdout and stderr until EOF.
pub async fn copy_multiplexed(reader: &mut (impl AsyncRead + Unpin)) -> std::io::Result<()> {
    let (mut out, mut err) = (stdout(), stderr());
    let mut frames = Frames::default();
    let mut buffer = vec![0; BUFFER_SIZE];

    while let len @ 1.. = reader.read(&mut buffer).await? {
        for Run { is_stderr, data } in frames.split(&buffer[..len]) {
            if is_stderr {
                print(&mut err, &data).await?;
            } else {
                print(&mut out, &data).await?;
            }
        }
    }

    if frames.is_between_frames() { Ok(()) } else { Err(std::io::ErrorKind::UnexpectedEof.into()) }
}

/// Forwards stdin until EOF, and cancels `detached` when the user enters the detach keys. The keys
/// are still forwarded, because the daemon scans for them too and then closes the connection.
async fn send_input(
    mut writer: WriteHalf<TokioIo<Upgraded>>,
    attach_stdin: bool,
    mut keys: Option<DetachKeys>,
    detached: CancellationToken,
) {
    let mut stdin = stdin();
    let mut buffer = vec![0; BUFFER_SIZE];

    while attach_stdin && let Ok(count @ 1..) = stdin.read(&mut buffer).await {
        let input = &buffer[..count];
        // `filter` returns `None` when the input completes the key sequence.
        if let Some(keys) = &mut keys
            && keys.filter(input).is_none()
        {
            detached.cancel();
        }
        if writer.write_all(input).await.is_err() || writer.flush().await.is_err() {
            return;
        }
    }

    // Half-close the connection, so that output continues after stdin EOF.
    let _ = writer.shutdown().await;
}

/// TTY of a container or exec instance, resized to match the local terminal.
pub struct RemoteTty {
    engine: Engine,
    /// First segment of the API path: `containers` or `exec`.
    collection: &'static str,
    id: String,
}

impl RemoteTty {
    pub fn for_container(engine: &Engine, id: &str) -> Self {
        Self { engine: engine.clone(), collection: "containers", id: id.to_owned() }
    }

    pub fn for_exec(engine: &Engine, id: &str) -> Self {
        Self { engine: engine.clone(), collection: "exec", id: id.to_owned() }
    }

    /// Resizes the remote TTY immediately and whenever the local terminal is resized.
    async fn sync_size(self) {
        let Ok(mut sigwinch) = signal(SignalKind::window_change()) else { return };
        loop {
            // Ignore errors: the process may have exited already.
            let _ = self.engine.resize(self.collection, &self.id, console_size()).await;
            if sigwinch.recv().await.is_none() {
                return;
            }
        }
    }
}

/// Returns the rows and columns of the local terminal, or zeros if there is no terminal.
pub fn console_size() -> [u16; 2] {
    terminal_size::terminal_size().map_or([0, 0], |(width, height)| [height.0, width.0])
}
