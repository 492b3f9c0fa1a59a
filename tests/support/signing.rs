//! Signed, unsigned and forged images in a test registry, for tests of the trust policy.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::command::Outcome;
use crate::image::busybox;
use crate::registry::{REGISTRY_ADDR, Registry};

/// Name of the key that [`SignedImages::signed`] uses. It also signs builds.
pub const TRUSTED_KEY: &str = "release";
/// Name of a second key of the cluster.
pub const OTHER_KEY: &str = "other";
const MANIFEST_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
const BUNDLE_TYPE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";

/// A busybox image whose file `/marker` makes it unique.
#[derive(Clone, Debug)]
pub struct TestImage {
    /// Repository without the registry address.
    pub repository: String,
    /// `127.0.0.1:5000/REPOSITORY:1`.
    pub reference: String,
    /// Digest of the manifest.
    pub digest: String,
    marker_layer: String,
    manifest_size: usize,
}

impl TestImage {
    /// Returns the reference with the digest.
    pub fn pinned(&self) -> String {
        format!("{}@{}", self.reference, self.digest)
    }

    /// Returns the fallback tag of the referrers. The tag of cosign 2 has the suffix `.sig`.
    fn referrers_tag(&self) -> String {
        self.digest.replace(':', "-")
    }
}

/// A registry on the loopback address of a manager, and the cluster keys that sign its images.
pub struct SignedImages<'a> {
    pub registry: Registry<'a>,
    cluster: &'a Cluster,
    node: String,
    config: Value,
    base_layer: Vec<u8>,
}

impl<'a> SignedImages<'a> {
    /// Starts the registry on the manager `node`, and creates [`TRUSTED_KEY`] and [`OTHER_KEY`].
    pub fn start(cluster: &'a Cluster, node: &str) -> Self {
        for key in [TRUSTED_KEY, OTHER_KEY] {
            cluster.ctl(node, &["trust", "key", "create", key]).ok();
        }
        let dir = tempfile::tempdir().unwrap();
        tar::Archive::new(fs::File::open(busybox()).unwrap()).unpack(dir.path()).unwrap();
        let read = |name: &str| fs::read(dir.path().join(name)).unwrap();
        let manifest: Value = serde_json::from_slice(&read("manifest.json")).unwrap();
        Self {
            registry: Registry::start(cluster, node),
            cluster,
            node: node.to_owned(),
            config: serde_json::from_slice(&read(manifest[0]["Config"].as_str().unwrap())).unwrap(),
            base_layer: read(manifest[0]["Layers"][0].as_str().unwrap()),
        }
    }

    /// Pushes a new image as `REPOSITORY:1`. This moves the tag if the repository exists.
    pub fn unsigned(&self, repository: &str) -> TestImage {
        let layer_type = "application/vnd.oci.image.layer.v1.tar";
        let base = self.put_blob(repository, layer_type, &self.base_layer);
        let marker = self.put_blob(repository, layer_type, &marker_layer());

        let mut config = self.config.clone();
        config["rootfs"]["diff_ids"] = json!([base["digest"], marker["digest"]]);
        config.as_object_mut().unwrap().remove("history");
        let config_type = "application/vnd.oci.image.config.v1+json";
        let config = self.put_blob(repository, config_type, config.to_string().as_bytes());
        let manifest = json!({ "config": config, "layers": [base, marker] });
        let manifest = self.put_manifest(repository, "1", MANIFEST_TYPE, manifest);

        TestImage {
            repository: repository.to_owned(),
            reference: format!("{REGISTRY_ADDR}/{repository}:1"),
            digest: manifest["digest"].as_str().unwrap().to_owned(),
            marker_layer: marker["digest"].as_str().unwrap().to_owned(),
            manifest_size: serde_json::from_value(manifest["size"].clone()).unwrap(),
        }
    }

    /// Pushes a new image and signs it with [`TRUSTED_KEY`].
    pub fn signed(&self, repository: &str) -> TestImage {
        self.signed_by(repository, TRUSTED_KEY)
    }

    /// Pushes a new image and signs it with a key of the cluster.
    pub fn signed_by(&self, repository: &str, key: &str) -> TestImage {
        let image = self.unsigned(repository);
        self.cluster.ctl(&self.node, &["image", "sign", "--key", key, &image.pinned()]).ok();
        image
    }

    /// Pushes images that have no valid signature by [`TRUSTED_KEY`]. Each has a repository
    /// `PREFIX/KIND`.
    pub fn forgeries(&self, prefix: &str) -> Vec<TestImage> {
        let name = |kind: &str| format!("{prefix}/{kind}");
        let source = self.signed(&name("source"));
        // The unsigned push below moves the tag away from this signed image.
        self.signed(&name("moved-tag"));
        vec![
            self.unsigned(&name("unsigned")),
            self.unsigned(&name("moved-tag")),
            self.signed_by(&name("wrong-key"), OTHER_KEY),
            self.with_signature_of_other_image(&name("other-image")),
            self.copy_repository(&source, &name("other-repository")),
            self.with_malformed_bundle(&name("malformed-bundle")),
        ]
    }

    /// Pushes a signed image and then modifies a layer in the registry's storage. The signature is
    /// valid, so the image is rejected when it is pulled.
    pub fn with_modified_layer(&self, repository: &str) -> TestImage {
        let image = self.signed(repository);
        let hex = image.marker_layer.trim_start_matches("sha256:");
        let path = self.registry.data_dir().join(format!("blobs/sha256/{}/{hex}/data", &hex[..2]));
        fs::write(path, marker_layer()).unwrap();
        image
    }

    /// Modifies a layer of an image in the store of the registry's node, which must have pulled it.
    pub fn modify_pulled_layer(&self, image: &TestImage) {
        let blobs = self.cluster.state_dir(&self.node).join("images/blobs");
        let path = blobs.join(image.marker_layer.replace(':', "/"));
        assert!(path.exists(), "{} is missing", path.display());
        fs::write(path, marker_layer()).unwrap();
    }

    /// Copies a repository, including its signatures.
    pub fn copy_repository(&self, image: &TestImage, repository: &str) -> TestImage {
        copy_dir(&self.repository_dir(&image.repository), &self.repository_dir(repository));
        let reference = format!("{REGISTRY_ADDR}/{repository}:1");
        TestImage { repository: repository.to_owned(), reference, ..image.clone() }
    }

    fn with_signature_of_other_image(&self, repository: &str) -> TestImage {
        let source = self.signed(repository);
        let image = self.unsigned(repository);

        let tags = self.repository_dir(repository).join("_manifests/tags");
        for suffix in ["", ".sig"] {
            let tag_dir = |image: &TestImage| tags.join(image.referrers_tag() + suffix);
            copy_dir(&tag_dir(&source), &tag_dir(&image));
        }
        image
    }

    fn with_malformed_bundle(&self, repository: &str) -> TestImage {
        let image = self.unsigned(repository);
        let bundle = json!({ "mediaType": BUNDLE_TYPE, "dsseEnvelope": { "signatures": [{}] } });
        let manifest = json!({
            "artifactType": BUNDLE_TYPE,
            "config": self.put_blob(repository, "application/vnd.oci.empty.v1+json", b"{}"),
            "layers": [self.put_blob(repository, BUNDLE_TYPE, bundle.to_string().as_bytes())],
            "subject": {
                "mediaType": MANIFEST_TYPE, "digest": image.digest, "size": image.manifest_size,
            },
        });
        let entry = self.put_manifest(repository, "bundle", MANIFEST_TYPE, manifest);
        let index = json!({ "manifests": [entry] });
        self.put_manifest(repository, &image.referrers_tag(), INDEX_TYPE, index);
        image
    }

    fn repository_dir(&self, repository: &str) -> PathBuf {
        self.registry.data_dir().join("repositories").join(repository)
    }

    /// Uploads a blob and returns its descriptor.
    fn put_blob(&self, repository: &str, media_type: &str, data: &[u8]) -> Value {
        let descriptor = descriptor(media_type, data);
        self.registry.upload_blob(repository, descriptor["digest"].as_str().unwrap(), data);
        descriptor
    }

    /// Uploads a manifest or index and returns its descriptor.
    fn put_manifest(
        &self,
        repository: &str,
        tag: &str,
        media_type: &str,
        mut body: Value,
    ) -> Value {
        body["schemaVersion"] = json!(2);
        body["mediaType"] = json!(media_type);
        let body = body.to_string();

        let path = format!("/v2/{repository}/manifests/{tag}");
        self.registry.request("PUT", &path, media_type, body.as_bytes()).unwrap();
        descriptor(media_type, body.as_bytes())
    }
}

fn descriptor(media_type: &str, data: &[u8]) -> Value {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, data).unwrap();
    let sum = Outcome::run(Command::new("sha256sum").arg(file.path())).ok();
    json!({ "mediaType": media_type, "size": data.len(), "digest": format!("sha256:{sum:.64}") })
}

/// Returns a layer with random content. All such layers have the same size.
fn marker_layer() -> Vec<u8> {
    let content = swarm_api::id::random_id();
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "marker", content.as_bytes()).unwrap();
    archive.into_inner().unwrap()
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    Outcome::run(Command::new("cp").arg("-aT").arg(from).arg(to)).ok();
}
