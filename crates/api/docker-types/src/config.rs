//! Config JSON.

use swarm_api as api;

use crate::header::Header;
use crate::wire::decode::Result;
use crate::wire::value::{Base64, Unsupported};
use crate::wire::{Mirror, StringMap, objects};

objects! {
    /// A config, as returned by `config inspect` and the config list.
    pub struct Config {
        #[serde(flatten)]
        header: Header,
        spec: ConfigSpec,
    }

    /// The name and content of a config.
    pub struct ConfigSpec {
        name: String,
        labels: StringMap,
        data: Base64,
        templating: Templating [omitempty],
    }

    /// The driver that expands the templates in a config or secret.
    pub struct Templating {
        name: String,
        options: Unsupported [omitempty],
    }
}

impl Mirror for ConfigSpec {
    type Api = api::ConfigSpec;

    fn from_api(spec: &api::ConfigSpec) -> Self {
        let api::Annotations { name, labels } = spec.annotations.clone().unwrap_or_default();
        let templating = Templating { name: spec.template_driver.clone(), options: Unsupported };
        Self { name, labels, data: Base64(spec.data.clone()), templating }
    }

    fn into_api(self) -> Result<api::ConfigSpec> {
        Ok(api::ConfigSpec {
            annotations: Some(api::Annotations { name: self.name, labels: self.labels }),
            data: self.data.0,
            template_driver: self.templating.name,
        })
    }
}

/// Converts a config.
pub fn config(config: &api::Config) -> Config {
    let spec = config.spec.as_ref().map(ConfigSpec::from_api).unwrap_or_default();
    Config { header: Header::new(&config.id, config.meta.as_ref()), spec }
}
