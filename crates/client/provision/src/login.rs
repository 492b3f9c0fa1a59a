//! Logs in to a host and obtains root privileges, with sudo if necessary.

use swarm_client::ssh::Destination;

use crate::error::{ProvisionError, Result};
use crate::host::Host;
use crate::script;
use crate::session::{Marker, Response, Session};

impl Host {
    /// Logs in and starts the script as root. `sudo_password` is called only if sudo asks for a
    /// password, and its error is returned unchanged.
    pub async fn connect<E: From<ProvisionError>>(
        destination: &Destination,
        sudo_password: impl FnOnce() -> Result<String, E>,
    ) -> Result<Self, E> {
        let mut session = Session::open(destination).map_err(ProvisionError::Spawn)?;
        let mut response = session.exchange(script::ELEVATE.as_bytes()).await?;

        let needs_password = response.marker == Marker::Password;
        if needs_password {
            let line = format!("{}\n", sudo_password()?);
            response = session.exchange(line.as_bytes()).await?;
        }
        check_root(&mut session, &response).await?;

        start_script(&mut session).await?;
        Ok(Self::new(destination.clone(), session, needs_password))
    }
}

async fn check_root(session: &mut Session, response: &Response) -> Result<()> {
    match response.marker {
        Marker::Ok => Ok(()),
        Marker::Password => Err(ProvisionError::PasswordRejected),
        _ => {
            let has_ssh_failed = session.has_ssh_failed().await;
            let output = session.with_diagnostics(&response.text).await;
            if has_ssh_failed {
                Err(ProvisionError::Connect { output })
            } else {
                Err(ProvisionError::NotRoot { output })
            }
        }
    }
}

async fn start_script(session: &mut Session) -> Result<()> {
    let response = session.exchange(script::SERVER.as_bytes()).await?;
    if response.marker != Marker::Ok {
        let output = session.with_diagnostics(&response.text).await;
        return Err(ProvisionError::Step { action: "start the installation script", output });
    }
    Ok(())
}
