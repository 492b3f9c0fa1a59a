//! Exports images to an archive that this store, Docker and OCI tools can load.
//!
//! The archive is an OCI image layout with an additional Docker `manifest.json`, and its bytes are deterministic. For a
//! multi-platform name, the archive includes every locally available image, and `manifest.json` references the image for
//! the host platform.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use serde_json::json;
use swarm_reference::ImageRef;

use super::config::ConfigFile;
use super::error::{ImageError, IoContext, Result};
use super::lease::ImageParts;
use super::manifest::{Descriptor, Document, Index, OCI_INDEX, OCI_MANIFEST, Platform};
use super::{ImageStore, Inner, digest};

/// Tags of the images to export, keyed by manifest digest and optional index digest.
type Selection = BTreeMap<(String, Option<String>), BTreeSet<String>>;

impl ImageStore {
    /// Writes the named images to a single archive and returns the writer. Images specified by ID are exported without a tag.
    pub async fn save<W: Write + Send + 'static>(&self, names: &[String], writer: W) -> Result<W> {
        self.save_for_platform(names, None, writer).await
    }

    /// Like [`Self::save`]. With `platform`, only that platform of a multi-platform image is written.
    pub async fn save_for_platform<W: Write + Send + 'static>(
        &self,
        names: &[String],
        platform: Option<&Platform>,
        writer: W,
    ) -> Result<W> {
        let (records, mut selection) = (self.inner.catalog.records(), Selection::new());
        for name in names {
            let record = records.find(name)?;
            let key = match platform {
                Some(platform) => (self.get_for_platform(name, platform).await?.digest, None),
                None => (record.digest.clone(), records.index_digest(name).cloned()),
            };
            let familiar = ImageRef::parse(name).map(|reference| reference.tagged_name());
            let familiar = familiar.ok().filter(|familiar| record.tags.contains(familiar));
            selection.entry(key).or_default().extend(familiar);
        }
        self.with_inner(move |inner| inner.write_archive(selection, writer)).await
    }

    /// Writes images that are not in the catalog, one per platform, to an archive that tags them with `names`. Returns
    /// the digest of the manifest or index.
    pub async fn export(
        &self,
        images: Vec<ImageParts>,
        names: &[String],
        writer: impl Write + Send + 'static,
    ) -> Result<String> {
        let names: Result<BTreeSet<String>> =
            names.iter().map(|name| Ok(ImageRef::parse(name)?.tagged_name())).collect();
        let names = names?;
        let (digest, documents) =
            self.with_inner(move |inner| inner.export(images, names, writer)).await?;
        // Delete the temporary documents unless an existing image shares them.
        self.with_catalog_lock(move |inner| inner.remove_unreferenced(&documents)).await?;
        Ok(digest)
    }
}

impl Inner {
    /// Returns the top-level digest and the digests of the documents created for the export.
    fn export(
        &self,
        images: Vec<ImageParts>,
        names: BTreeSet<String>,
        writer: impl Write,
    ) -> Result<(String, BTreeSet<String>)> {
        let (mut entries, mut documents) = (Vec::new(), BTreeSet::new());
        for ImageParts { new_image, layers, history } in images {
            let digest = self.assemble(new_image, &layers, history)?;
            documents.insert(self.read_manifest(&digest)?.config.digest);
            documents.insert(digest.clone());
            entries.push(self.build_index_entry(&digest)?);
        }
        let no_images = || ImageError::Invalid("no images to export".to_owned());
        let first = entries.first().ok_or_else(no_images)?;
        let default_image = entries.iter().find(|entry| {
            entry
                .platform
                .as_ref()
                .is_some_and(|platform| platform.is_compatible_with(&Platform::host()))
        });
        let default_image = default_image.unwrap_or(first).digest.clone();
        let index = match entries.len() {
            1 => None,
            _ => Some(self.store_index(entries)?.0),
        };
        documents.extend(index.clone());
        let digest = index.clone().unwrap_or_else(|| default_image.clone());
        self.write_archive([((default_image, index), names)].into(), writer)?;
        Ok((digest, documents))
    }

    fn write_archive<W: Write>(&self, selection: Selection, writer: W) -> Result<W> {
        let mut archive =
            Archive { builder: tar::Builder::new(writer), written_digests: BTreeSet::new() };
        let (mut index, mut docker_manifest) = (Vec::new(), Vec::new());
        for ((digest, index_digest), tags) in selection {
            let manifest = self.read_manifest(&digest)?;
            let mtime = self.creation_time(&manifest.config.digest)?;
            for digest in manifest.blobs().map(|b| b.digest.as_str()).chain([&*digest]) {
                archive.add_blob(self, digest, mtime)?;
            }
            // Other platforms in the index may exist only in the registry.
            let index_blobs = index_digest.iter().flat_map(|list| self.index_blobs(list));
            for digest in index_blobs.filter(|digest| self.blobs.has(digest)) {
                archive.add_blob(self, &digest, mtime)?;
            }
            index.extend(named_entries(
                &self.top_level_descriptor(index_digest.as_ref().unwrap_or(&digest))?,
                &tags,
            )?);
            let path = |digest: &str| Ok(format!("blobs/sha256/{}", digest::hex_part(digest)?));
            let layers = manifest.layers.iter().map(|layer| path(&layer.digest));
            docker_manifest.push(json!({
                "Config": path(&manifest.config.digest)?,
                "RepoTags": tags,
                "Layers": layers.collect::<Result<Vec<_>>>()?,
            }));
        }
        let media_type = Some(OCI_INDEX.to_owned());
        let index = Index { schema_version: 2, media_type, manifests: index };
        archive.add_document("index.json", &index)?;
        archive.add_document("manifest.json", &docker_manifest)?;
        archive.add_document("oci-layout", &json!({ "imageLayoutVersion": "1.0.0" }))?;
        archive.builder.into_inner().context(|| "write the image archive".to_owned())
    }

    /// Returns an image's creation time in seconds since the Unix epoch, or 0 if it is unknown.
    fn creation_time(&self, id: &str) -> Result<u64> {
        let created = ConfigFile::parse(&self.blobs.read_json(id)?)?.created;
        let created = created.and_then(|text| text.parse::<jiff::Timestamp>().ok());
        Ok(created.and_then(|time| time.as_second().try_into().ok()).unwrap_or(0))
    }

    /// Builds the `index.json` descriptor for a manifest or index.
    fn top_level_descriptor(&self, digest: &str) -> Result<Descriptor> {
        let bytes = self.blobs.read_json(digest)?;
        let (media_type, default_type) = match Document::parse(&bytes)? {
            Document::Manifest(manifest) => (manifest.media_type, OCI_MANIFEST),
            Document::Index(index) => (index.media_type, OCI_INDEX),
        };
        let media_type = media_type.as_deref().unwrap_or(default_type);
        Ok(Descriptor::new(media_type, digest.to_owned(), bytes.len() as u64))
    }
}
/// Returns one index entry per tag, or a single entry for an untagged image.
fn named_entries(entry: &Descriptor, tags: &BTreeSet<String>) -> Result<Vec<Descriptor>> {
    if tags.is_empty() {
        return Ok(vec![entry.clone()]);
    }
    let named = |tag: &String| {
        let reference = ImageRef::parse(tag)?;
        let tag = reference.tag.unwrap_or_default();
        let full_name = format!("{}/{}:{tag}", reference.registry, reference.repository);
        let mut entry = entry.clone();
        entry.annotations.insert("io.containerd.image.name".to_owned(), full_name);
        entry.annotations.insert("org.opencontainers.image.ref.name".to_owned(), tag);
        Ok(entry)
    };
    tags.iter().map(named).collect()
}

struct Archive<W: Write> {
    builder: tar::Builder<W>,
    written_digests: BTreeSet<String>,
}

impl<W: Write> Archive<W> {
    fn add_blob(&mut self, inner: &Inner, digest: &str, mtime: u64) -> Result<()> {
        if self.written_digests.insert(digest.to_owned()) {
            let (file, size) = inner.blobs.open_blob(digest)?;
            let name = format!("blobs/sha256/{}", digest::hex_part(digest)?);
            self.add_file(&name, size, mtime, file)?;
        }
        Ok(())
    }

    fn add_document(&mut self, name: &str, value: &impl serde::Serialize) -> Result<()> {
        let bytes = serde_json::to_vec(value)
            .map_err(|e| ImageError::Invalid(format!("failed to serialize {name}: {e}")))?;
        self.add_file(name, bytes.len() as u64, 0, bytes.as_slice())
    }

    fn add_file(
        &mut self,
        name: &str,
        size: u64,
        mtime: u64,
        content: impl std::io::Read,
    ) -> Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o644);
        header.set_mtime(mtime);
        self.builder
            .append_data(&mut header, name, content)
            .context(|| "write the image archive".to_owned())
    }
}
