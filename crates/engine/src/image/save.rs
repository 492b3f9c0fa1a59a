//! Writes images into an archive that this store, Docker and OCI tools can load.
//!
//! The archive is an OCI layout with Docker's `manifest.json` in addition. The same images always give the same bytes. A name
//! that stands for several platforms has all images there that are here; `manifest.json` has the one for this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use serde_json::json;

use super::error::{ImageError, IoContext, Result};
use super::lease::ImageParts;
use super::manifest::{Descriptor, Document, Index, OCI_INDEX, OCI_MANIFEST, Platform};
use super::reference::Reference;
use super::{ImageStore, Inner, digest};

/// What an archive gets, by the digest of its manifest and that of its index, if it has one. With its names there.
type Selection = BTreeMap<(String, Option<String>), BTreeSet<String>>;

impl ImageStore {
    /// Writes the images with these names into one archive. An image that is named by its id has no name there. Returns the
    /// writer.
    pub async fn save<W: Write + Send + 'static>(&self, names: &[String], writer: W) -> Result<W> {
        let names = names.to_owned();
        self.with_inner(move |inner| inner.save(&names, writer)).await
    }

    /// Writes images that are on no list, one for each platform, into an archive in which they have these names together. Returns
    /// the digest of their manifest or index.
    pub async fn export(
        &self,
        images: Vec<ImageParts>,
        names: &[String],
        writer: impl Write + Send + 'static,
    ) -> Result<String> {
        let names: Result<BTreeSet<String>> =
            names.iter().map(|name| Ok(Reference::parse(name)?.familiar())).collect();
        let names = names?;
        let (digest, documents) =
            self.with_inner(move |inner| inner.export(images, names, writer)).await?;
        // Only the archive needs them, unless an image has the same ones.
        self.with_catalog_lock(move |inner| inner.remove_unreferenced(&documents)).await?;
        Ok(digest)
    }
}

impl Inner {
    fn save<W: Write>(&self, names: &[String], writer: W) -> Result<W> {
        let records = self.catalog.records();
        let mut selection = Selection::new();
        for name in names {
            let record = records.find(name)?;
            let key = (record.digest.clone(), records.index_digest(name).cloned());
            let familiar = Reference::parse(name).map(|reference| reference.familiar());
            let familiar = familiar.ok().filter(|familiar| record.tags.contains(familiar));
            selection.entry(key).or_default().extend(familiar);
        }
        self.write_archive(selection, writer)
    }

    /// Gives the digest of what was written, and those of documents that were made for that.
    fn export(
        &self,
        images: Vec<ImageParts>,
        names: BTreeSet<String>,
        writer: impl Write,
    ) -> Result<(String, BTreeSet<String>)> {
        let (mut entries, mut documents) = (Vec::new(), BTreeSet::new());
        for ImageParts { new, layers, history } in images {
            let digest = self.assemble(new, &layers, history)?;
            documents.insert(self.manifest(&digest)?.config.digest);
            documents.insert(digest.clone());
            entries.push(self.index_entry(&digest)?);
        }
        let no_images = || ImageError::Invalid("there is no image to write".to_owned());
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
        let mut archive = Archive { builder: tar::Builder::new(writer), written: BTreeSet::new() };
        let (mut index, mut items) = (Vec::new(), Vec::new());
        for ((digest, list), tags) in selection {
            let manifest = self.manifest(&digest)?;
            for digest in manifest.blobs().map(|b| b.digest.as_str()).chain([&*digest]) {
                archive.blob(self, digest)?;
            }
            // Others of the list may be in its registry only.
            let index_blobs = list.iter().flat_map(|list| self.index_blobs(list));
            for digest in index_blobs.filter(|digest| self.blobs.has(digest)) {
                archive.blob(self, &digest)?;
            }
            index.extend(named_entries(
                &self.top_level_descriptor(list.as_ref().unwrap_or(&digest))?,
                &tags,
            )?);
            let path = |digest: &str| Ok(format!("blobs/sha256/{}", digest::hex_part(digest)?));
            let layers = manifest.layers.iter().map(|layer| path(&layer.digest));
            items.push(json!({
                "Config": path(&manifest.config.digest)?,
                "RepoTags": tags,
                "Layers": layers.collect::<Result<Vec<_>>>()?,
            }));
        }
        let media_type = Some(OCI_INDEX.to_owned());
        let index = Index { schema_version: 2, media_type, manifests: index };
        archive.document("index.json", &index)?;
        archive.document("manifest.json", &items)?;
        archive.document("oci-layout", &json!({ "imageLayoutVersion": "1.0.0" }))?;
        archive.builder.into_inner().context(|| "write the image archive".to_owned())
    }

    /// What the archive's index says of a manifest or an index.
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
/// Entries of the index: one per name, or a single one for an image without names.
fn named_entries(entry: &Descriptor, tags: &BTreeSet<String>) -> Result<Vec<Descriptor>> {
    if tags.is_empty() {
        return Ok(vec![entry.clone()]);
    }
    let named = |tag: &String| {
        let reference = Reference::parse(tag)?;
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
    written: BTreeSet<String>,
}

impl<W: Write> Archive<W> {
    fn blob(&mut self, inner: &Inner, digest: &str) -> Result<()> {
        if self.written.insert(digest.to_owned()) {
            let (file, size) = inner.blobs.open_blob(digest)?;
            let name = format!("blobs/sha256/{}", digest::hex_part(digest)?);
            self.file(&name, size, file)?;
        }
        Ok(())
    }

    fn document(&mut self, name: &str, value: &impl serde::Serialize) -> Result<()> {
        let bytes = serde_json::to_vec(value)
            .map_err(|e| ImageError::Invalid(format!("{name} cannot be written: {e}")))?;
        self.file(name, bytes.len() as u64, bytes.as_slice())
    }

    fn file(&mut self, name: &str, size: u64, content: impl std::io::Read) -> Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o644);
        header.set_mtime(0);
        self.builder
            .append_data(&mut header, name, content)
            .context(|| "write the image archive".to_owned())
    }
}
