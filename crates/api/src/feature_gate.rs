//! Feature gates for fields added after the first release.
//!
//! An older swarmd silently drops unknown fields: a manager when it replicates the object, and a
//! worker when it runs the task. Each node therefore reports its feature level, and a feature can
//! be used only if all nodes involved support it.
//!
//! To gate a field of a service or task, add it to [`GATES`]. For any other object, define a
//! [`Feature`] and call the manager's `require_support` in the transaction that stores the field.

use crate::generated::{Node, Service, TaskSpec};

/// Feature level of this release. Increment it in each release that adds a field that is unsafe to
/// drop.
pub const CURRENT_LEVEL: u32 = 1;

/// A feature that older nodes do not support.
#[derive(Debug, PartialEq, Eq)]
pub struct Feature {
    /// User-facing name.
    pub name: &'static str,
    /// Minimum feature level that supports the feature.
    pub min_level: u32,
}

/// A feature, and the check for its use in an object.
pub struct Gate<T> {
    pub feature: Feature,
    pub is_used: fn(&T) -> bool,
}

/// The gated fields of services and their tasks.
pub struct Gates {
    /// Fields that only the managers must support.
    pub service: &'static [Gate<Service>],
    /// Fields that the node of a task must support as well.
    pub task: &'static [Gate<TaskSpec>],
}

/// The gates of this release. Every node supports the fields of level 1, so they need no gate.
pub const GATES: Gates = Gates { service: &[], task: &[] };

impl Gates {
    /// Returns the features that managers must support to store `service` without dropping fields.
    pub fn required_to_store(&self, service: &Service) -> Vec<&'static Feature> {
        let mut features = used_features(self.service, service);
        if let Some(spec) = service.task_spec() {
            features.extend(self.required_to_run(spec));
        }
        features
    }

    /// Returns the features that a node must support to run a task with `spec`.
    pub fn required_to_run(&self, spec: &TaskSpec) -> Vec<&'static Feature> {
        used_features(self.task, spec)
    }
}

fn used_features<'g, T>(gates: &'g [Gate<T>], object: &T) -> Vec<&'g Feature> {
    gates.iter().filter(|gate| (gate.is_used)(object)).map(|gate| &gate.feature).collect()
}

impl Node {
    /// Returns whether the node supports `feature`. A newly joined node that has not yet reported a
    /// description is assumed to be up to date.
    pub fn supports(&self, feature: &Feature) -> bool {
        self.has_level(feature.min_level)
    }

    /// Returns whether the node supports all features of this release.
    pub fn supports_all_features(&self) -> bool {
        self.has_level(CURRENT_LEVEL)
    }

    fn has_level(&self, level: u32) -> bool {
        let reported = self.description.as_ref().filter(|d| d.platform.is_some());
        reported.is_none_or(|description| description.feature_level >= level)
    }

    /// Describes the node's version for messages, such as `m2 (ID) runs swarmd 1.2.3`.
    pub fn describe_version(&self) -> String {
        let engine = self.description.as_ref().and_then(|d| d.engine.as_ref());
        let version = engine.map_or("", |engine| engine.version.as_str());
        format!("{} ({}) runs swarmd {version}", self.hostname(), self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::{NodeDescription, Platform, ServiceSpec};

    const AUTH: Feature = Feature { name: "with-registry-auth", min_level: 2 };
    const LOG_DRIVER: Feature = Feature { name: "log-driver", min_level: 2 };
    const TEST_GATES: Gates = Gates {
        service: &[Gate {
            feature: AUTH,
            is_used: |service: &Service| service.registry_auth.is_some(),
        }],
        task: &[Gate { feature: LOG_DRIVER, is_used: |spec: &TaskSpec| spec.log_driver.is_some() }],
    };

    #[test]
    fn support_follows_reported_feature_level() {
        let node = |platform, feature_level| Node {
            description: Some(NodeDescription { platform, feature_level, ..Default::default() }),
            ..Node::default()
        };
        assert!(!node(Some(Platform::default()), 1).supports(&AUTH));
        assert!(node(Some(Platform::default()), 2).supports(&AUTH));
        assert!(
            node(None, 0).supports(&AUTH),
            "node without a description should be assumed up to date"
        );
    }

    #[test]
    fn managers_need_all_used_features_and_workers_only_those_of_the_task() {
        assert!(TEST_GATES.required_to_store(&Service::default()).is_empty());
        assert!(TEST_GATES.required_to_run(&TaskSpec::default()).is_empty());

        let task = TaskSpec { log_driver: Some(Default::default()), ..TaskSpec::default() };
        assert_eq!(TEST_GATES.required_to_run(&task), [&LOG_DRIVER]);

        let service = Service {
            spec: Some(ServiceSpec { task: Some(task), ..ServiceSpec::default() }),
            registry_auth: Some(Default::default()),
            ..Service::default()
        };
        assert_eq!(TEST_GATES.required_to_store(&service), [&AUTH, &LOG_DRIVER]);
    }
}
