//! JSON for the security options of a task's container.

use swarm_api as api;
use swarm_api::app_armor_options::Mode as AppArmorMode;
use swarm_api::seccomp_options::Mode as SeccompMode;

use crate::wire::decode::{DecodeError, Result};
use crate::wire::name::{Name, names};
use crate::wire::value::{Base64, Extension, Unsupported};
use crate::wire::{Mirror, objects};

/// Path of [`Privileges`] in a service spec, for error messages.
const PATH: &str = "TaskTemplate.ContainerSpec.Privileges";

names! {
    SeccompMode { Default => "default", Unconfined => "unconfined", Custom => "custom" }
    // `profile` is an extension that selects a profile installed on the nodes.
    AppArmorMode { Default => "default", Disabled => "disabled", Profile => "profile" }
}

objects! {
    /// The security options of a container. Docker always includes every field.
    pub struct Privileges mirrors api::Privileges {
        selinux_disabled: SelinuxDisabled as "SELinuxContext",
        seccomp: Option<Seccomp>,
        apparmor: Option<AppArmor> as "AppArmor",
        no_new_privileges: bool,
    } + {
        credential_spec: Unsupported,
    }

    /// The SELinux labels of a container. They have no effect, as in Docker without
    /// `--selinux-enabled`.
    pub struct SelinuxContext {
        disable: bool,
        user: String,
        role: String,
        r#type: String,
        level: String,
    }

    /// The seccomp filter of a container.
    pub struct Seccomp {
        mode: Name<SeccompMode>,
        profile: Base64 [omitempty],
    }

    /// The AppArmor confinement of a container.
    pub struct AppArmor mirrors api::AppArmorOptions {
        mode: Name<AppArmorMode>,
        profile: Extension<String> [omitempty],
    }
}

/// An SELinux context, of which the cluster API keeps only whether labeling is disabled.
#[derive(Debug, Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct SelinuxDisabled(pub Option<SelinuxContext>);

impl Mirror for SelinuxDisabled {
    type Api = bool;

    fn from_api(api: &bool) -> Self {
        Self(api.then(|| SelinuxContext { disable: true, ..SelinuxContext::default() }))
    }

    fn into_api(self) -> Result<bool> {
        Ok(self.0.is_some_and(|context| context.disable))
    }
}

impl Mirror for Seccomp {
    type Api = api::SeccompOptions;

    fn from_api(api: &Self::Api) -> Self {
        Self { mode: Name(api.mode()), profile: Base64(api.profile.clone().into_bytes()) }
    }

    fn into_api(self) -> Result<Self::Api> {
        let profile = String::from_utf8(self.profile.0).map_err(|_| {
            DecodeError::Invalid(format!("invalid {PATH}.Seccomp.Profile: expected JSON"))
        })?;
        Ok(api::SeccompOptions { mode: self.mode.into_api()?, profile })
    }
}
