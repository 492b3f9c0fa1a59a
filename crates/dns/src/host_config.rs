//! Follows the host's resolv.conf(5), which may change at any time, for example when a network comes up after the daemon.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::watch;

use crate::resolv_conf::ResolvConf;

/// A file without any server may be half written: it is read again after this time.
const REREAD_DELAY: Duration = Duration::from_millis(100);

/// The resolver settings of the host. Clones share them.
#[derive(Debug, Clone)]
pub struct HostResolvConf {
    path: PathBuf,
    current: watch::Sender<ResolvConf>,
}

impl HostResolvConf {
    /// Reads the file at `path`, which may be missing.
    pub async fn open(path: PathBuf) -> Self {
        let host = Self { path, current: watch::Sender::default() };
        host.refresh().await;
        host
    }

    /// The settings as they were read last.
    pub fn current(&self) -> ResolvConf {
        self.current.borrow().clone()
    }

    /// Reads the file again.
    pub async fn refresh(&self) {
        let Some(mut conf) = self.read().await else { return };
        if conf.servers.is_empty() && !self.current.borrow().servers.is_empty() {
            tokio::time::sleep(REREAD_DELAY).await;
            conf = self.read().await.unwrap_or(conf);
        }
        self.current.send_replace(conf);
    }

    /// Returns `None` if the file cannot be read now. Then the settings stay as they were.
    async fn read(&self) -> Option<ResolvConf> {
        match tokio::fs::read_to_string(&self.path).await {
            Ok(text) => Some(ResolvConf::parse(&text)),
            // The file is missing or just being replaced.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(%path, %error, "could not read the host's resolver settings");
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
        let host = HostResolvConf::open(path.clone()).await;
        assert!(host.current().servers.is_empty());
        std::fs::write(&path, "nameserver 192.0.2.1\nsearch corp.example\n").unwrap();
        host.refresh().await;
        assert_eq!(host.current().upstreams(), ["192.0.2.1:53".parse().unwrap()]);
        std::fs::remove_file(&path).unwrap();
        host.refresh().await;
        assert!(!host.current().servers.is_empty(), "what was known holds while there is no file");
        std::fs::write(&path, "").unwrap();
        host.refresh().await;
        assert!(host.current().servers.is_empty());
    }
}
