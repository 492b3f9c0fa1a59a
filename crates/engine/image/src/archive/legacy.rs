//! Loads images from the archive format of Docker 1.9 and earlier, which some image builders still
//! write.
//!
//! `repositories` maps each tag to a directory. A directory holds one layer in `layer.tar`, and in
//! `json` the image configuration after that layer and the name of the parent directory.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/image/tarexport/load.go>.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;

use super::{
    ArchiveContents, DocumentReader, LayerInfoCache, NamedManifest, check_count, inspect_layer,
};
use crate::config::{ConfigFile, History, ImageConfig, RootFs, or_default};
use crate::error::{ImageError, Limit, Result};
use crate::json::parse_json;
use crate::manifest::{Descriptor, MAX_LAYERS};
use crate::{Inner, NewImage, Origin};

/// Contents of a directory's `json` file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct LayerConfig {
    #[serde(deserialize_with = "or_default")]
    parent: String,
    created: Option<String>,
    #[serde(deserialize_with = "or_default")]
    author: String,
    #[serde(deserialize_with = "or_default")]
    comment: String,
    #[serde(deserialize_with = "or_default")]
    architecture: String,
    #[serde(deserialize_with = "or_default")]
    os: String,
    config: Option<ImageConfig>,
}

/// A directory whose files have been moved into the store.
#[derive(Clone)]
struct StoredDir {
    config_digest: String,
    layer: Descriptor,
    diff_id: String,
}

struct LegacyLoader<'a> {
    contents: &'a mut ArchiveContents,
    inner: &'a Inner,
    reader: DocumentReader<'a>,
    dirs: HashMap<String, StoredDir>,
    layer_cache: LayerInfoCache,
}

/// Stores every tagged image in the archive and generates its configuration and manifest.
pub(super) fn store_images(
    contents: &mut ArchiveContents,
    inner: &Inner,
) -> Result<Vec<NamedManifest>> {
    let repositories: BTreeMap<String, BTreeMap<String, String>> =
        contents.parse_document("repositories")?;
    let tag_count = repositories.values().map(BTreeMap::len).sum();
    check_count("the number of tags in the archive", tag_count)?;

    let mut loader = LegacyLoader {
        contents,
        inner,
        reader: DocumentReader::new(inner),
        dirs: HashMap::new(),
        layer_cache: LayerInfoCache::new(),
    };
    let mut images = Vec::new();
    for (repository, tags) in repositories {
        for (tag, dir) in tags {
            let names = NewImage::named(&format!("{repository}:{tag}")).names()?;
            images.push((loader.store_image(&dir)?, names));
        }
    }
    Ok(images)
}

impl LegacyLoader<'_> {
    /// Stores the image whose top layer is in `dir`, and returns its manifest digest.
    fn store_image(&mut self, dir: &str) -> Result<String> {
        let (stored, top) = self.read_dir(dir)?;

        // Follow the parents down to the base layer, which ends up first.
        let mut chain = vec![(stored, top.created.clone())];
        let mut parent = top.parent;
        while !parent.is_empty() {
            // Also ends a cycle of parents.
            if chain.len() == MAX_LAYERS {
                let subject = "number of layers".to_owned();
                return Err(ImageError::LimitExceeded {
                    subject,
                    limit: Limit::Count(MAX_LAYERS as u64),
                });
            }

            let (stored, config) = self.read_dir(&parent)?;
            chain.insert(0, (stored, config.created));
            parent = config.parent;
        }

        let mut layers = Vec::new();
        let mut diff_ids = Vec::new();
        let mut history = Vec::new();
        for (stored, created) in chain {
            layers.push(stored.layer);
            diff_ids.push(stored.diff_id);
            history.push(History { created, ..History::default() });
        }

        let config = ConfigFile {
            architecture: top.architecture,
            os: top.os,
            variant: None,
            created: top.created,
            config: top.config.unwrap_or_default(),
            rootfs: RootFs { kind: "layers".to_owned(), diff_ids },
            history,
        };
        let origin = Origin { author: top.author, comment: top.comment, ..Origin::default() };
        let (digest, _) = self.inner.store_documents(&config, &origin, layers)?;
        Ok(digest)
    }

    /// Stores the files of `dir` and parses its configuration.
    fn read_dir(&mut self, dir: &str) -> Result<(StoredDir, LayerConfig)> {
        let stored = self.store_dir(dir)?;
        let config = parse_json(&self.reader.read(&stored.config_digest)?, "layer configuration")?;
        Ok((stored, config))
    }

    fn store_dir(&mut self, dir: &str) -> Result<StoredDir> {
        if let Some(stored) = self.dirs.get(dir) {
            return Ok(stored.clone());
        }

        let (config_digest, _) = self.contents.store_file(self.inner, &format!("{dir}/json"))?;
        let (digest, size) = self.contents.store_file(self.inner, &format!("{dir}/layer.tar"))?;

        let (diff_id, compression) = match self.layer_cache.get(&digest) {
            Some(cached) => cached.clone(),
            None => inspect_layer(self.inner, &digest)?,
        };
        self.layer_cache.insert(digest.clone(), (diff_id.clone(), compression));

        let layer = Descriptor::new(compression.layer_media_type(), digest, size);
        let stored = StoredDir { config_digest, layer, diff_id };
        self.dirs.insert(dir.to_owned(), stored.clone());
        Ok(stored)
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::fixture::{RawTar, temp_store};

    #[tokio::test]
    async fn loads_null_fields_and_shared_layers() {
        let (_dir, store) = temp_store().await;
        let archive = RawTar::default()
            .file("a/json", br#"{"parent":null,"author":null,"os":null}"#)
            .file("a/layer.tar", &RawTar::default().file("f", b"x").finish())
            .file("b/json", br#"{"parent":"a","comment":null,"architecture":null}"#)
            .symlink("b/layer.tar", "../a/layer.tar")
            .file("repositories", br#"{"app":{"1":"b"}}"#)
            .finish();
        assert_eq!(store.load(std::io::Cursor::new(archive)).await.unwrap().len(), 1);
    }
}
