//! Build results, which can be stored as images or exported.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_image::{
    History, ImageParts, ImageStore, IndexEntrySpec, LayerLease, NewImage, Origin, Platform, Tree,
};
use swarm_reference::ImageRef;
use tokio::task::spawn_blocking;

use crate::cache::step_keys;
use crate::dialect::Dialect;
use crate::entries::LayerEntries;
use crate::error::{BuildError, Result};
use crate::image_state::ImageState;

/// A built image in the node's image store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuiltImage {
    /// Image ID, or the index digest for a tagged multi-platform image.
    pub id: String,
    /// Image names in familiar form.
    pub names: Vec<String>,
    pub labels: BTreeMap<String, String>,
}

/// Layers and configuration of a built image. The layers are retained on the node until all clones
/// are dropped.
#[derive(Clone)]
pub struct BuildResult {
    pub(crate) images: ImageStore,
    pub(crate) lease: Arc<LayerLease>,
    pub(crate) state: Arc<ImageState>,
    pub(crate) dialect: Dialect,
}

/// An output subdirectory and the image filesystem to export into it. The path is empty for a
/// single-platform result.
pub type PlatformTree = (PathBuf, Tree);

impl BuildResult {
    /// Adds the image to the image store and tags it with `names`.
    pub async fn store(&self, names: &[String]) -> Result<BuiltImage> {
        if let Some(id) = &self.state.image_id {
            return self.tag(id.clone(), names).await;
        }

        let ImageParts { new_image, layers, history } = self.to_image_parts();
        let image = self.images.assemble(new_image, layers, history).await?;
        if self.dialect.is_classic() {
            let keys = step_keys(&self.state.history[self.state.base.history_len..]).collect();
            self.images.bind_steps_to_images(keys).await?;
        }
        self.tag(image.id, names).await
    }

    /// Returns a result in which the layers that the target stage added to its base are merged into
    /// one.
    pub async fn squash(&self) -> Result<Self> {
        let mut state = ImageState::clone(&self.state);
        let tree = Tree::new(self.images.unpack_layers(&state.layers).await?);
        let merged_count = state.layers.drain(state.base.layer_count..).len();
        let base_tree = Tree::new(self.images.unpack_layers(&state.layers).await?);

        let entries = spawn_blocking(move || LayerEntries::difference(base_tree, &tree)).await??;
        let write = move |output| entries.write(output, None);
        let layer = self.images.add_layer(&state.layers, &self.lease, write).await?;

        for entry in &mut state.history[state.base.history_len..] {
            // Without its layer, the step can no longer serve as a cache source.
            entry.empty_layer = true;
            entry.comment.clear();
        }
        state.history.push(History {
            created: state.created.clone(),
            comment: format!("merge of {merged_count} layers"),
            empty_layer: layer.is_none(),
            ..History::default()
        });

        state.layers.extend(layer);
        state.image_id = None;
        Ok(Self { state: Arc::new(state), ..self.clone() })
    }

    /// Adds one image per platform to the image store and tags their index with `names`.
    pub async fn store_all(results: &[Self], names: &[String]) -> Result<BuiltImage> {
        let first = match results {
            [] => return Err(BuildError::rejected("no image to store")),
            [only] => return only.store(names).await,
            [first, ..] => first,
        };

        let mut manifests = Vec::new();
        let mut native_id = None;
        for result in results {
            let built = result.store(&[]).await?;
            if native_id.is_none() && result.platform().is_compatible_with(&Platform::host()) {
                native_id = Some(built.id.clone());
            }
            manifests.push(IndexEntrySpec { image: built.id, ..IndexEntrySpec::default() });
        }

        // Without a name, no index is created. The native image, or else the first, is reported.
        let Some((name, aliases)) = names.split_first() else {
            let id = native_id.or_else(|| manifests.into_iter().next().map(|first| first.image));
            return first.tag(id.unwrap_or_default(), &[]).await;
        };

        let digest = first.images.create_index(name, manifests, false).await?;
        let built = first.tag(name.clone(), aliases).await?;
        let names = [vec![ImageRef::parse(name)?.tagged_name()], built.names].concat();
        Ok(BuiltImage { id: digest, names, labels: built.labels })
    }

    /// Adds tags to a stored image.
    async fn tag(&self, image: String, names: &[String]) -> Result<BuiltImage> {
        let labels = self.state.config.labels.clone();
        let mut built = BuiltImage { id: image, names: Vec::new(), labels };
        for name in names {
            self.images.tag(&built.id, name).await?;
            built.names.push(ImageRef::parse(name)?.tagged_name());
        }
        Ok(built)
    }

    /// Writes one image per platform to an archive under `names`. Returns the manifest or index
    /// digest.
    pub async fn export(
        results: &[Self],
        names: &[String],
        output: impl Write + Send + 'static,
    ) -> Result<String> {
        let images =
            &results.first().ok_or_else(|| BuildError::rejected("no image to export"))?.images;
        Ok(images.export(results.iter().map(Self::to_image_parts).collect(), names, output).await?)
    }

    fn to_image_parts(&self) -> ImageParts {
        let ImageState { config, author, created, platform, layers, history, base, .. } =
            ImageState::clone(&self.state);
        let origin =
            Origin { author, parent: base.stage_image.unwrap_or_default(), ..Origin::default() };
        let new_image = NewImage { config, origin, created, platform, ..NewImage::default() };
        ImageParts { new_image, layers, history }
    }

    /// Returns the image's platform.
    pub fn platform(&self) -> Platform {
        self.state.platform.clone().unwrap_or_else(Platform::host)
    }

    /// Returns the filesystems of the images. Multi-platform results get one subdirectory per
    /// platform.
    pub async fn platform_trees(results: &[Self]) -> Result<Vec<PlatformTree>> {
        let mut trees = Vec::new();
        for result in results {
            let dir = match results {
                [_] => String::new(),
                _ => result.platform().to_string().replace('/', "_"),
            };
            let tree = Tree::new(result.images.unpack_layers(&result.state.layers).await?);
            trees.push((PathBuf::from(dir), tree));
        }
        trees.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(trees)
    }

    /// Writes the filesystems of the images as a single tar archive.
    pub async fn write_tar(results: &[Self], output: impl Write + Send + 'static) -> Result<()> {
        let trees = Self::platform_trees(results).await?;
        spawn_blocking(move || {
            let mut entries = LayerEntries::new(Tree::default(), 0);
            for (dir, tree) in trees {
                if let Some(root) = tree.root().map_err(BuildError::io("read the image"))? {
                    entries.add_dir_contents(&root, &Path::new("/").join(dir))?;
                }
            }
            entries.write(output, None).map_err(BuildError::io("write the image's files"))
        })
        .await?
    }
}
