//! Tracks the host's resolv.conf(5), which can change at any time, for example when the network is
//! configured after the daemon has started.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::watch;

use crate::resolv_conf::{DnsOverrides, ResolvConf};

/// Delay before rereading a file that lists no servers, because it may be partially written.
const REREAD_DELAY: Duration = Duration::from_millis(100);

/// Resolver configuration of the host. Clones share the same state.
#[derive(Debug, Clone)]
pub struct HostResolvConf {
    path: PathBuf,
    overrides: DnsOverrides,
    current: watch::Sender<ResolvConf>,
}

impl HostResolvConf {
    /// Loads the configuration from `path`. The file does not need to exist. `overrides` replace
    /// its settings.
    pub async fn open(path: PathBuf, overrides: DnsOverrides) -> Self {
        let host = Self { path, overrides, current: watch::Sender::default() };
        host.refresh().await;
        host
    }

    /// Returns the most recently loaded configuration.
    pub fn current(&self) -> ResolvConf {
        self.current.borrow().for_host_network(&self.overrides)
    }

    /// Reloads the configuration.
    pub async fn refresh(&self) {
        let Some(mut conf) = self.read().await else { return };
        if conf.servers.is_empty() && !self.current.borrow().servers.is_empty() {
            tokio::time::sleep(REREAD_DELAY).await;
            conf = self.read().await.unwrap_or(conf);
        }
        self.current.send_replace(conf);
    }

    /// Returns `None` if the file is currently unreadable, in which case the previous configuration
    /// is retained.
    async fn read(&self) -> Option<ResolvConf> {
        match tokio::fs::read_to_string(&self.path).await {
            Ok(text) => Some(ResolvConf::parse(&text)),
            // The file does not exist or is being replaced.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "failed to read host resolver configuration");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refresh_picks_up_file_changes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("resolv.conf");
        let host = HostResolvConf::open(path.clone(), DnsOverrides::default()).await;
        assert!(host.current().servers.is_empty());
        std::fs::write(&path, "nameserver 192.0.2.1\nsearch corp.example\n").unwrap();
        host.refresh().await;
        assert_eq!(host.current().upstreams(), ["192.0.2.1:53".parse().unwrap()]);
        std::fs::remove_file(&path).unwrap();
        host.refresh().await;
        assert!(
            !host.current().servers.is_empty(),
            "previous configuration should be retained if the file is missing"
        );
        std::fs::write(&path, "").unwrap();
        host.refresh().await;
        assert!(host.current().servers.is_empty());
    }
}
