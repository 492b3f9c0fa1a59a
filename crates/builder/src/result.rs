//! Images that are done, and that no list has yet.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_engine::image::{
    ImageParts, ImageStore, IndexEntrySpec, LayerLease, NewImage, Origin, Platform, Reference, Tree,
};

use crate::entries::Entries;
use crate::error::{BuildError, Result, blocking};
use crate::image_state::ImageState;

/// An image that was built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuiltImage {
    /// Its id, or the digest of the index if it is for several platforms and has a name.
    pub id: String,
    /// Its names in their short form.
    pub names: Vec<String>,
}

/// The files and the configuration of an image. They stay on the node as long as this does. Clones are the same one.
#[derive(Clone)]
pub struct BuildResult {
    pub(crate) images: ImageStore,
    pub(crate) _lease: Arc<LayerLease>,
    pub(crate) state: Arc<ImageState>,
}

/// The files of an image, and the folder that they get into. It has no name if they are all there is.
pub type PlatformTree = (PathBuf, Tree);

impl BuildResult {
    /// Adds it to the images of the node, under these names.
    pub async fn store(&self, names: &[String]) -> Result<BuiltImage> {
        let ImageParts { new, layers, history } = self.parts();
        let image = self.images.assemble(new, layers, history).await?;
        self.tag(image.id, names).await
    }

    /// Adds images for several platforms to those of the node, and gives them these names together.
    pub async fn store_all(results: &[Self], names: &[String]) -> Result<BuiltImage> {
        let [first, _, ..] = results else {
            let no_images = || BuildError::Rejected("there is no image to name".to_owned());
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
        let names = [vec![Reference::parse(name)?.familiar()], built.names].concat();
        Ok(BuiltImage { id: digest, names })
    }

    /// Gives an image of the node more names.
    async fn tag(&self, image: String, names: &[String]) -> Result<BuiltImage> {
        let mut built = BuiltImage { id: image, names: Vec::new() };
        for name in names {
            self.images.tag(&built.id, name).await?;
            built.names.push(Reference::parse(name)?.familiar());
        }
        Ok(built)
    }

    /// Writes images, one for each platform, as an archive that has them by these names. Gives the digest of their manifest or
    /// index.
    pub async fn export(
        results: &[Self],
        names: &[String],
        output: impl Write + Send + 'static,
    ) -> Result<String> {
        let no_images = || BuildError::Rejected("there is no image to write".to_owned());
        let images = &results.first().ok_or_else(no_images)?.images;
        Ok(images.export(results.iter().map(Self::parts).collect(), names, output).await?)
    }

    fn parts(&self) -> ImageParts {
        let ImageState { config, author, created, platform, layers, history, .. } =
            ImageState::clone(&self.state);
        let origin = Origin { author, ..Origin::default() };
        let new = NewImage { config, origin, created, platform, ..NewImage::default() };
        ImageParts { new, layers, history }
    }

    /// What it is for.
    pub fn platform(&self) -> Platform {
        self.state.platform.clone().unwrap_or_else(Platform::host)
    }

    /// The files of images. Those for several platforms have a folder each.
    pub async fn files(results: &[Self]) -> Result<Vec<PlatformTree>> {
        let mut parts = Vec::new();
        for result in results {
            let dir = match results {
                [_] => String::new(),
                _ => result.platform().to_string().replace('/', "_"),
            };
            let tree = Tree::new(result.images.unpacked_layers(&result.state.layers).await?);
            parts.push((PathBuf::from(dir), tree));
        }
        parts.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(parts)
    }

    /// Writes all files of images as one archive.
    pub async fn write_tar(results: &[Self], output: impl Write + Send + 'static) -> Result<()> {
        let parts = Self::files(results).await?;
        blocking(move || {
            let mut entries = Entries::new(Tree::default(), 0);
            for (dir, tree) in parts {
                if let Some(root) = tree.root().map_err(BuildError::io("read the image"))? {
                    entries.add_dir_contents(&root, &Path::new("/").join(dir))?;
                }
            }
            entries.write(output, None).map_err(BuildError::io("write the image's files"))
        })
        .await
    }
}
