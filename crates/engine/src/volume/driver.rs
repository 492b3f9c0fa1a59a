//! Names of volume drivers and anonymous volumes.

use super::Volume;
use crate::EngineError;
use crate::plugin::{LOCAL_DRIVER, base_name, is_local_driver};

pub(super) fn local_driver() -> String {
    LOCAL_DRIVER.to_owned()
}

/// Generates a name of 64 hex digits, which Docker clients recognize as an anonymous volume.
pub fn anonymous_name() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

impl Volume {
    /// Returns whether a plugin stores the volume's data.
    pub fn is_plugin(&self) -> bool {
        !is_local_driver(&self.driver)
    }

    /// Returns whether the volume has this driver. `NAME` matches `NAME:latest`.
    pub fn has_driver(&self, driver: &str) -> bool {
        base_name(&self.driver) == base_name(driver)
    }

    /// Returns the error for a request that specifies another driver.
    pub(super) fn driver_conflict(&self) -> EngineError {
        let reason = format!(
            "volume already exists on this node with the driver {}: remove it with 'volume rm' or \
             use another name",
            self.driver
        );
        EngineError::InvalidVolume { name: self.name.clone(), reason }
    }
}
