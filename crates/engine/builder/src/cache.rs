//! Build cache lookup.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use swarm_dockerfile::Instruction;
use swarm_image::{CachedStep, History, Image, ImageStore, STEP_COMMENT_PREFIX};

use crate::error::Result;
use crate::image_state::ImageState;

/// Maximum length of a step's `created_by` text in bytes. A command includes all `ARG` variables,
/// which could add megabytes to each of thousands of steps.
const MAX_CREATED_BY_LEN: usize = 8 << 10;
/// Maximum number of entries in the [`EmptyStepCache`].
const MAX_EMPTY_STEPS: usize = 10_000;

/// Keys of steps that changed no files. These steps are cheap and are only tracked to report them
/// as cached, so the keys are not persisted.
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

/// Cache sources of a build.
#[derive(Debug)]
pub enum Cache {
    Disabled,
    /// All steps built on this node.
    Local,
    /// Steps of specific images, by cache key.
    Images(BTreeMap<String, CachedStep>),
    /// Steps of specific images, with the node's cache as a fallback.
    ImagesAndLocal(BTreeMap<String, CachedStep>),
}

impl Cache {
    /// Looks up a step that produced a layer.
    pub async fn find(&self, images: &ImageStore, key: &str) -> Result<Option<CachedStep>> {
        match self {
            Self::Disabled => Ok(None),
            Self::Local => Ok(images.find_cached_step(key, unix_now()).await?),
            Self::Images(steps) => Ok(steps.get(key).cloned()),
            Self::ImagesAndLocal(steps) => match steps.get(key) {
                Some(step) => Ok(Some(step.clone())),
                None => Ok(images.find_cached_step(key, unix_now()).await?),
            },
        }
    }

    /// Records a step without a layer and returns whether it was already cached.
    pub fn record_empty_step(&self, empty_steps: &EmptyStepCache, key: &str) -> bool {
        let is_cached = match self {
            Self::Disabled => false,
            Self::Local => empty_steps.0.lock().contains(key),
            Self::Images(steps) => steps.contains_key(key),
            Self::ImagesAndLocal(steps) => {
                steps.contains_key(key) || empty_steps.0.lock().contains(key)
            }
        };
        empty_steps.insert(key);
        is_cached
    }
}

/// Extracts the cacheable steps from an image's history.
pub fn steps_from_image(image: &Image) -> Vec<(String, CachedStep)> {
    let mut steps = Vec::new();
    let mut layer_count = 0;
    for entry in &image.history {
        layer_count += usize::from(!entry.empty_layer);
        let Some(key) = entry.comment.strip_prefix(STEP_COMMENT_PREFIX) else { continue };
        let step = CachedStep {
            key: key.to_owned(),
            layers: image.layers.iter().take(layer_count).cloned().collect(),
            has_layer: !entry.empty_layer,
            created: entry.created.clone(),
            created_by: entry.created_by.clone(),
            ..CachedStep::default()
        };
        steps.push((key.to_owned(), step));
    }
    steps
}

/// Returns the cache keys of the steps in a history.
pub fn step_keys(history: &[History]) -> impl Iterator<Item = String> {
    history
        .iter()
        .filter_map(|entry| entry.comment.strip_prefix(STEP_COMMENT_PREFIX))
        .map(str::to_owned)
}

/// Removes the steps of classic builds whose images have been removed. A history only keeps a step
/// alive and never provides its result, because pulled images are not trusted.
pub async fn expire_steps_without_image(images: &ImageStore) -> Result<()> {
    // List the steps first: a concurrent build binds its steps only after it has stored their
    // image.
    let bound = images.cached_steps().into_iter().filter(|step| step.is_bound_to_images);
    let mut expired: BTreeSet<String> = bound.map(|step| step.key).collect();
    for key in step_keys(&images.history_entries().await?) {
        expired.remove(&key);
    }
    images.prune_steps(move |step| step.is_bound_to_images && expired.contains(&step.key)).await?;
    Ok(())
}

/// Appends a step to the image history.
pub fn push_history(state: &mut ImageState, key: &str, created_by: String, has_layer: bool) {
    state.history.push(History {
        created: state.created.clone(),
        created_by: truncate_created_by(created_by),
        comment: format!("{STEP_COMMENT_PREFIX}{key}"),
        empty_layer: !has_layer,
    });
    state.image_id = None;
    state.last_step = key.to_owned();
}

/// Returns the history text of an expanded instruction. Equivalent spellings get the same text, and
/// so the same image ID.
pub fn history_text(instruction: &Instruction, source: &str) -> String {
    match instruction {
        Instruction::Env(pairs) => format!("ENV {}", join_pairs(pairs)),
        Instruction::Label(pairs) => format!("LABEL {}", join_pairs(pairs)),
        Instruction::Expose(ports) => format!("EXPOSE {}", ports.join(" ")),
        _ => source.to_owned(),
    }
}

fn join_pairs(pairs: &[(String, String)]) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

/// Truncates a `created_by` text to [`MAX_CREATED_BY_LEN`].
pub fn truncate_created_by(mut created_by: String) -> String {
    if created_by.len() > MAX_CREATED_BY_LEN {
        created_by.truncate(created_by.floor_char_boundary(MAX_CREATED_BY_LEN));
        created_by.push('\u{2026}');
    }
    created_by
}

/// Returns the current time in seconds since the Unix epoch.
pub fn unix_now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
}
