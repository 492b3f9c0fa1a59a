//! Finds steps that were made before.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use swarm_engine::image::{CachedStep, History, Image, ImageStore};

use crate::error::Result;
use crate::image_state::ImageState;

/// Begins the comment of a step in an image's history, before the step's key. So an image that comes from elsewhere says what it
/// is made of.
const KEY_PREFIX: &str = "step ";
/// Most bytes of the text that says what a step was made by. A command has all variables of `ARG` there: maybe megabytes in
/// each of some thousand steps.
const MAX_CREATED_BY_LEN: usize = 8 << 10;
/// Most steps without files that are remembered.
const MAX_EMPTY_STEPS: usize = 10_000;

/// Steps that have changed no file. They cost nothing, so nobody needs to know them after a restart: people are told that nothing
/// is new.
#[derive(Debug, Default)]
pub struct EmptyStepCache(Mutex<BTreeSet<String>>);

impl EmptyStepCache {
    fn insert(&self, key: &str) {
        let mut keys = self.0.lock();
        if keys.len() >= MAX_EMPTY_STEPS {
            keys.clear();
        }
        keys.insert(key.to_owned());
    }
}

/// Where a build looks.
#[derive(Debug)]
pub enum Cache {
    Disabled,
    /// Among all that this node has built.
    Node,
    /// Among the steps of some images, by their keys.
    Images(BTreeMap<String, CachedStep>),
    /// Among those first, and then among all.
    ImagesAndNode(BTreeMap<String, CachedStep>),
}

impl Cache {
    /// The steps of these images. Those that are not here have none.
    pub async fn steps_from_images(
        images: &ImageStore,
        names: &[String],
    ) -> BTreeMap<String, CachedStep> {
        let mut steps = BTreeMap::new();
        for name in names {
            if let Ok(image) = images.get(name).await {
                steps.extend(steps_from_image(&image));
            }
        }
        steps
    }

    /// A step that has made a layer.
    pub async fn find(&self, images: &ImageStore, key: &str) -> Result<Option<CachedStep>> {
        match self {
            Self::Disabled => Ok(None),
            Self::Node => Ok(images.cached_step(key, now()).await?),
            Self::Images(steps) => Ok(steps.get(key).cloned()),
            Self::ImagesAndNode(steps) => match steps.get(key) {
                Some(step) => Ok(Some(step.clone())),
                None => Ok(images.cached_step(key, now()).await?),
            },
        }
    }

    /// Whether a step without files was there before. It is from now on.
    pub fn check_and_insert(&self, empty_steps: &EmptyStepCache, key: &str) -> bool {
        let is_cached = match self {
            Self::Disabled => false,
            Self::Node => empty_steps.0.lock().contains(key),
            Self::Images(steps) => steps.contains_key(key),
            Self::ImagesAndNode(steps) => {
                steps.contains_key(key) || empty_steps.0.lock().contains(key)
            }
        };
        empty_steps.insert(key);
        is_cached
    }
}

/// The steps of an image that was built here or elsewhere.
fn steps_from_image(image: &Image) -> Vec<(String, CachedStep)> {
    let (mut steps, mut count) = (Vec::new(), 0);
    for entry in &image.history {
        count += usize::from(!entry.empty_layer);
        let Some(key) = entry.comment.strip_prefix(KEY_PREFIX) else { continue };
        let step = CachedStep {
            key: key.to_owned(),
            layers: image.layers.iter().take(count).cloned().collect(),
            has_layer: !entry.empty_layer,
            created: entry.created.clone(),
            created_by: entry.created_by.clone(),
            ..CachedStep::default()
        };
        steps.push((key.to_owned(), step));
    }
    steps
}

/// Adds a step to the history of an image.
pub fn push_history(state: &mut ImageState, key: &str, created_by: String, has_layer: bool) {
    state.history.push(History {
        created: state.created.clone(),
        created_by: truncate_created_by(created_by),
        comment: format!("{KEY_PREFIX}{key}"),
        empty_layer: !has_layer,
    });
}

/// The beginning of what a step was made by, for people.
pub fn truncate_created_by(mut created_by: String) -> String {
    if created_by.len() > MAX_CREATED_BY_LEN {
        created_by.truncate(created_by.floor_char_boundary(MAX_CREATED_BY_LEN));
        created_by.push('\u{2026}');
    }
    created_by
}

/// Seconds since 1970.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
}
