//! Build results, which can be stored as images or exported.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_image::{
    ImageParts, ImageStore, IndexEntrySpec, LayerLease, NewImage, Origin, Platform, Tree,
};
use swarm_reference::ImageRef;
use tokio::task::spawn_blocking;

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
}

/// Layers and configuration of a built image. The layers are retained on the node until all clones are dropped.
#[derive(Clone)]
pub struct BuildResult {
    pub(crate) images: ImageStore,
    pub(crate) _lease: Arc<LayerLease>,
    pub(crate) state: Arc<ImageState>,
}

/// An output subdirectory and the image filesystem to export into it. The path is empty for a single-platform result.
pub type PlatformTree = (PathBuf, Tree);

impl BuildResult {
    /// Adds the image to the image store and tags it with `names`.
    pub async fn store(&self, names: &[String]) -> Result<BuiltImage> {
        let ImageParts { new_image, layers, history } = self.to_image_parts();
        let image = self.images.assemble(new_image, layers, history).await?;
        self.tag(image.id, names).await
    }

    /// Adds one image per platform to the image store and tags their index with `names`.
    pub async fn store_all(results: &[Self], names: &[String]) -> Result<BuiltImage> {
        let [first, _, ..] = results else {
            let no_images = || BuildError::Rejected("no image to store".to_owned());
            return results.first().ok_or_else(no_images)?.store(names).await;
        };
        let (mut manifests, mut native_id) = (Vec::new(), None);
        for result in results {
            let built = result.store(&[]).await?;
            native_id = native_id.or_else(|| {
                result.platform().is_compatible_with(&Platform::host()).then(|| built.id.clone())
            });
            manifests.push(IndexEntrySpec { image: built.id, ..IndexEntrySpec::default() });
        }
        let Some((name, aliases)) = names.split_first() else {
            let id = native_id.or_else(|| manifests.into_iter().next().map(|first| first.image));
            return Ok(BuiltImage { id: id.unwrap_or_default(), names: Vec::new() });
        };
        let digest = first.images.create_index(name, manifests, false).await?;
        let built = first.tag(name.clone(), aliases).await?;
        let names = [vec![ImageRef::parse(name)?.tagged_name()], built.names].concat();
        Ok(BuiltImage { id: digest, names })
    }

    /// Adds tags to a stored image.
    async fn tag(&self, image: String, names: &[String]) -> Result<BuiltImage> {
        let mut built = BuiltImage { id: image, names: Vec::new() };
        for name in names {
            self.images.tag(&built.id, name).await?;
            built.names.push(ImageRef::parse(name)?.tagged_name());
        }
        Ok(built)
    }

    /// Writes one image per platform to an archive under `names`. Returns the manifest or index digest.
    pub async fn export(
        results: &[Self],
        names: &[String],
        output: impl Write + Send + 'static,
    ) -> Result<String> {
        let no_images = || BuildError::Rejected("no image to export".to_owned());
        let images = &results.first().ok_or_else(no_images)?.images;
        Ok(images.export(results.iter().map(Self::to_image_parts).collect(), names, output).await?)
    }

    fn to_image_parts(&self) -> ImageParts {
        let ImageState { config, author, created, platform, layers, history, .. } =
            ImageState::clone(&self.state);
        let origin = Origin { author, ..Origin::default() };
        let new_image = NewImage { config, origin, created, platform, ..NewImage::default() };
        ImageParts { new_image, layers, history }
    }

    /// Returns the image's platform.
    pub fn platform(&self) -> Platform {
        self.state.platform.clone().unwrap_or_else(Platform::host)
    }

    /// Returns the filesystems of the images. Multi-platform results get one subdirectory per platform.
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
