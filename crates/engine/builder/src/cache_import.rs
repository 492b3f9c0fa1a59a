//! `--cache-from`: the steps in the history of images.
//!
//! Every image of this builder has its cache keys in its history, so no export is required. A cache
//! only saves time, so an image that is not available causes a warning.

use std::collections::BTreeMap;

use swarm_image::{AdmissionOptions, Image, ImageStore, LayerLease, Platform, PullOptions};
use swarm_reference::ImageRef;

use crate::cache::{Cache, steps_from_image};
use crate::credentials::Credentials;
use crate::error::Result;
use crate::request::Request;

/// Reads the cache sources of one build.
pub struct CacheImport<'a> {
    pub images: &'a ImageStore,
    pub request: &'a Request,
    pub platform: &'a Platform,
    pub credentials: &'a dyn Credentials,
    /// Keeps the layers of the images until the build ends.
    pub lease: &'a LayerLease,
}

impl CacheImport<'_> {
    /// Returns the cache that the request selects, and warnings.
    pub async fn run(&self) -> (Cache, Vec<String>) {
        let mut warnings = Vec::new();
        if self.request.no_cache {
            return (Cache::Disabled, warnings);
        }
        if self.request.cache_from.is_empty() {
            return (Cache::Local, warnings);
        }

        let mut steps = BTreeMap::new();
        for name in &self.request.cache_from {
            match self.image(name).await {
                Ok(image) => steps.extend(steps_from_image(&image)),
                // Docker's classic builder is silent.
                Err(_) if self.request.dialect.is_classic() => {}
                Err(error) => warnings.push(format!("cache {name} is not used: {error}")),
            }
        }

        if self.request.use_local_cache {
            (Cache::ImagesAndLocal(steps), warnings)
        } else {
            (Cache::Images(steps), warnings)
        }
    }

    /// Returns an image that the trust policy allows. Unless the build is classic, an image that is
    /// not on this node is pulled. It gets no name, so the next build asks the registry again.
    async fn image(&self, name: &str) -> Result<Image> {
        let auth = match ImageRef::parse(name) {
            Ok(reference) => self.credentials.registry_auth(&reference.registry).await,
            Err(_) => None,
        };

        let image = match self.images.get_for_platform(name, self.platform).await {
            Err(_) if !self.request.dialect.is_classic() => {
                let options = PullOptions {
                    auth: auth.clone(),
                    platform: Some(self.platform.clone()),
                    unnamed: true,
                    ..PullOptions::default()
                };
                self.images.pull(name, options, |_| {}).await?
            }
            result => result?,
        };

        self.lease.add(&image.layers);
        let options = AdmissionOptions { auth, ..AdmissionOptions::default() };
        self.images.admit(name, &image, &options).await?;
        Ok(image)
    }
}
