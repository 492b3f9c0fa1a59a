//! Accessors of the setting that opens the managers' ports for remote clients and browsers.

use crate::generated::{Cluster, RemoteAccess};

impl Cluster {
    /// Returns the remote access settings. By default, both ports are disabled.
    pub fn remote_access(&self) -> RemoteAccess {
        self.spec.as_ref().and_then(|spec| spec.remote_access.clone()).unwrap_or_default()
    }
}

impl RemoteAccess {
    /// Returns the enabled ports.
    pub fn ports(&self) -> Vec<u32> {
        [self.api_port, self.ui_port].into_iter().filter(|port| *port != 0).collect()
    }
}
