//! Operations that stacks need on secrets and configs, which containers receive as files.

use aws_lc_rs::digest::{SHA256, digest};
use swarm_api::{Config, ConfigSpec, Secret, SecretSpec};

use crate::control::secret_config::SecretOrConfig;

/// A secret or config of a stack.
pub trait StackFile: SecretOrConfig {
    /// Returns a copy with another ID and name.
    fn with_identity(&self, id: &str, name: &str) -> Self;
    /// Returns a copy without data and metadata.
    fn without_data(&self) -> Self;

    /// Returns whether a container would receive the same file from both objects. If `is_digest` is set, the data of
    /// `declared` is a SHA-256 digest.
    fn has_same_content(&self, declared: &Self, is_digest: bool) -> bool {
        let [data, declared_data] =
            [self, declared].map(|file| file.annotations_and_data().map_or(&[][..], |(_, d)| d));
        let is_same = match is_digest {
            true => digest(&SHA256, data).as_ref() == declared_data,
            false => data == declared_data,
        };
        is_same && self.template_driver() == declared.template_driver()
    }
}

macro_rules! impl_stack_file {
    ($type:ident, $spec:ident) => {
        impl StackFile for $type {
            fn with_identity(&self, id: &str, name: &str) -> Self {
                let mut spec = self.spec.clone().unwrap_or_default();
                name.clone_into(&mut spec.annotations.get_or_insert_default().name);
                Self { id: id.to_owned(), meta: None, spec: Some(spec) }
            }

            fn without_data(&self) -> Self {
                let spec = self.spec.as_ref().map(|spec| $spec {
                    annotations: spec.annotations.clone(),
                    data: Vec::new(),
                    template_driver: spec.template_driver.clone(),
                });
                Self { id: self.id.clone(), meta: None, spec }
            }
        }
    };
}

impl_stack_file!(Secret, SecretSpec);
impl_stack_file!(Config, ConfigSpec);
