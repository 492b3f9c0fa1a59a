//! The `swarmd-proxy` process.
//!
//! - `sandbox`: the namespaces and privileges of the process.
//! - `control`: the daemon's requests.
//! - `log_file`: the files of the access log.

mod control;
mod log_file;
mod sandbox;

use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use swarm_supervisor::{BinaryId, ipc};
use tokio::signal::unix::{SignalKind, signal};

use self::control::Control;
use self::log_file::LogFile;
use crate::protocol::{Status, namespace_id};
use crate::proxy::Proxy;

/// Time that a replaced process has to complete its requests, streams and tunnels.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(300);
/// The same after SIGTERM, which the init system follows with SIGKILL.
const TERMINATE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for the last access log records to be written.
const LOG_FLUSH_DELAY: Duration = Duration::from_millis(50);

/// The resources that the process obtained before it was confined.
pub struct Confined {
    status: Status,
    listener: UnixListener,
}

/// Binds the control socket, enters the network namespace that is open as standard input, and drops
/// all privileges. The process must be root and have only one thread.
pub fn confine(log_dir: &Path, socket_path: &Path) -> io::Result<Confined> {
    swarm_confine::close_inherited_descriptors()?;
    let status = Status {
        binary_id: BinaryId::from_path(Path::new("/proc/self/exe"))?,
        namespace_id: namespace_id(io::stdin().as_fd())?,
        is_retiring: false,
    };

    let listener = ipc::listen(socket_path)?;
    sandbox::enter(log_dir)?;
    Ok(Confined { status, listener })
}

/// Runs the proxy until it is stopped.
pub fn run(Confined { status, listener }: Confined) -> io::Result<()> {
    let proxy = Proxy::new()?;

    let lines = proxy.take_access_log().ok_or(io::ErrorKind::NotFound)?;
    let log_file = LogFile::new(sandbox::LOG_DIR.into());
    thread::Builder::new().name("access-log".to_owned()).spawn(move || log_file.run(lines))?;

    let control = Arc::new(Control::new(proxy, status));
    let server = control.clone();
    thread::Builder::new().name("control".to_owned()).spawn(move || server.accept(&listener))?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        tokio::select! {
            result = wait_for_exit(&control) => result,
            () = control.forward_wake_requests() => Ok(()),
        }
    })
}

async fn wait_for_exit(control: &Control) -> io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let retired = async {
        control.retiring.cancelled().await;
        control.proxy.shutdown(RETIRE_TIMEOUT).await;
    };
    let terminated = async {
        terminate.recv().await;
        control.terminate();
        tokio::time::sleep(TERMINATE_TIMEOUT).await;
    };

    tokio::select! {
        () = retired => tokio::time::sleep(LOG_FLUSH_DELAY).await,
        () = terminated => {}
    }
    Ok(())
}
