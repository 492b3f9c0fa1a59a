mod fixture;

use std::fs;

use serde_json::json;
use swarm_api::RegistryImage;
use swarm_api::time::to_proto;

use self::fixture::{LAYER_SIZE, Registry, name};
use super::*;
use crate::graph::{GRACE_PERIOD, PUSH_IDLE_TIME};
use crate::layout::Entry;

fn keep_last(count: u32) -> Vec<RetentionRule> {
    vec![RetentionRule { prefix: "web".into(), keep_last: count, ..Default::default() }]
}

#[test]
fn lists_images_without_their_platforms_and_signatures() {
    let mut registry = Registry::new();
    assert_eq!(registry.images(), []);
    let old = registry.push("shop/web", "1");
    let platforms = [registry.push("shop/web", ""), registry.push("shop/web", "")];
    let index = registry.push_index("shop/web", "1", &[&platforms[0], &platforms[1]]);
    registry.sign("shop/web", &index);
    registry.sign("shop/web", &index);
    registry.add_use("shop/web", "1", &old);
    let summary = |image: RegistryImage| {
        (image.name.unwrap(), image.size_bytes / LAYER_SIZE, image.is_signed, image.users.len())
    };
    assert_eq!(
        registry.images().into_iter().map(summary).collect::<Vec<_>>(),
        [(name("shop/web", "1", &index), 2, true, 0), (name("shop/web", "", &old), 1, false, 1)]
    );
}

#[test]
fn removing_last_tag_deletes_platforms_signatures_and_repository() {
    let registry = Registry::new();
    let platform = registry.push("web", "");
    let index = registry.push_index("web", "1", &[&platform]);
    registry.tag("web", "latest", &index);
    let signature = registry.sign("web", &index);
    let remove = |tag, digest| registry.storage().remove(&name("web", tag, digest));
    assert!(matches!(remove("2", ""), Err(StorageError::NotFound(_))));
    assert!(matches!(remove("", &platform), Err(StorageError::Referenced(_))));
    assert_eq!(remove("1", "").unwrap().deleted, None);
    assert_eq!(registry.collect(), 0);
    assert!(registry.serves("web", &index) && registry.serves("web", &signature));
    assert_eq!(remove("latest", "").unwrap().deleted, Some(name("web", "", &index)));
    assert_eq!(registry.images(), []);
    assert_eq!(registry.collect(), 2);
    assert_eq!(registry.storage().list().unwrap().stored_bytes, 0);
    assert_eq!(fs::read_dir(registry.dir.path().join(layout::REPOSITORIES)).unwrap().count(), 0);
}

#[test]
fn images_in_use_are_not_removed() {
    let mut registry = Registry::new();
    let moved = registry.push("web", "latest");
    let signature = registry.sign("web", &moved);
    let [pinned, by_tag, unused, _] = ["1", "2", "3", "latest"].map(|t| registry.push("web", t));
    registry.add_use("web", "latest", &moved);
    registry.add_use("web", "", &pinned);
    registry.add_use("web", "2", "");
    registry.add_use("other", "3", &unused);
    for (tag, digest) in [("1", ""), ("2", ""), ("", &*moved), ("", &*by_tag)] {
        let error = registry.storage().remove(&name("web", tag, digest)).unwrap_err();
        assert!(error.to_string().ends_with("is in use by service web"), "{error}");
    }
    registry.rules = keep_last(1);
    assert_eq!(registry.collect(), 1);
    assert_eq!(registry.tags(), ["latest", "2", "1", ""]);
    assert!([moved, signature, pinned, by_tag].iter().all(|d| registry.serves("web", d)));
}

#[test]
fn rule_keeps_newest_recent_and_matching_tags() {
    let mut registry = Registry::new();
    for tag in ["v1", "a", "b"] {
        registry.push("web", tag);
        registry.push("website", tag);
    }
    registry.advance(GRACE_PERIOD);
    registry.push("web", "c");
    registry.tag("web", "latest", &registry.push("web", "d"));
    registry.rules = keep_last(3);
    registry.rules[0].keep_tags = vec!["v?".into()];
    let expired = |registry: &Registry| -> Vec<String> {
        registry.expire(true).removed.iter().map(RegistryImageName::short).collect()
    };
    assert_eq!(expired(&registry), ["web:a"]);
    (registry.rules[0].keep_last, registry.rules[0].keep_within) =
        (1, Some(to_proto(GRACE_PERIOD)));
    assert_eq!(expired(&registry), ["web:b", "web:a"]);
    assert_eq!(registry.expire(true).freed_bytes / LAYER_SIZE, 2);
    assert_eq!(registry.tags().len(), 9);
    assert_eq!(registry.collect(), 2);
    assert_eq!(registry.tags(), ["latest", "d", "c", "v1", "b", "a", "v1"]);
}

#[test]
fn untagged_images_expire_only_by_a_rule_or_on_request() {
    let mut registry = Registry::new();
    registry.untagged = Untagged::Keep;
    let web = [(); 3].map(|()| registry.push("web", "latest"));
    let api = [(); 2].map(|()| registry.push("api", "latest"));
    registry.advance(2 * GRACE_PERIOD);
    assert_eq!(registry.collect(), 0);

    registry.rules = keep_last(2);
    assert_eq!(registry.expire(true).removed, [name("web", "", &web[0])]);
    assert_eq!(registry.collect(), 1);

    registry.untagged = Untagged::Remove;
    assert_eq!(registry.expire(true).removed, [name("api", "", &api[0])]);
}

#[test]
fn shared_layers_and_platforms_are_kept() {
    let registry = Registry::new();
    let (base, platform) = (registry.layer("web"), registry.push("web", ""));
    registry.link("api", &base);
    let api = registry.push_with("api", "1", &base);
    registry.push_index("web", "1", &[&registry.push_with("web", "", &base), &platform]);
    let index = registry.push_index("web", "1", &[&platform]);
    assert_eq!(registry.collect(), 0);
    assert!(registry.serves("api", &api) && registry.serves("web", &index));
    assert!(!registry.serves("web", &base));
}

#[test]
fn unfinished_pushes_are_kept_for_grace_period() {
    let registry = Registry::new();
    for repository in ["layer", "manifest", "upload"] {
        registry.push(repository, "1");
        registry.push(repository, "1");
    }
    let (layer, manifest) = (registry.layer("layer"), registry.push("manifest", ""));
    registry.start_upload("upload");
    registry.blob(&vec![0; LAYER_SIZE as usize]);
    assert_eq!(registry.expire(true).busy_repositories, ["layer", "manifest", "upload"]);
    assert_eq!(registry.collect(), 0);
    registry.advance(PUSH_IDLE_TIME);
    assert_eq!(registry.collect(), 4);
    assert!(registry.serves("layer", &layer) && registry.serves("manifest", &manifest));
    registry.advance(GRACE_PERIOD);
    assert_eq!(registry.collect(), 2);
}

#[test]
fn blob_that_a_push_references_during_sweep_is_restored() {
    let registry = Registry::new();
    let [same, mounted, unused] = [(); 3].map(|()| registry.layer("web"));
    for layer in [&same, &mounted, &unused] {
        registry.push_with("web", "1", layer);
    }
    registry.storage().remove(&name("web", "1", "")).unwrap();
    registry.expire(false);
    let mut pushed = String::new();
    let deleted = registry.sweep(|| {
        assert!(!registry.serves("web", &same));
        pushed = registry.push_with("web", "2", &same);
        registry.link("api", &mounted);
    });
    assert_eq!(deleted, 1);
    assert!(registry.serves("web", &pushed) && registry.serves("api", &mounted));
}

#[test]
fn image_that_is_deployed_before_sweep_is_restored() {
    let mut registry = Registry::new();
    let image = registry.push("web", "1");
    let signature = registry.sign("web", &image);
    registry.push("web", "2");
    registry.rules = keep_last(1);
    assert_eq!(registry.expire(false).removed, [name("web", "1", &image)]);
    assert!(!registry.serves("web", &image));
    registry.add_use("web", "1", &image);
    assert_eq!(registry.sweep(|| ()), 0);
    assert!(registry.serves("web", &image) && registry.serves("web", &signature));
    assert!(registry.tags() == ["2", "1"] && registry.images()[1].is_signed);
}

#[test]
fn tag_that_is_pushed_after_snapshot_is_not_removed() {
    let registry = Registry::new();
    let image = registry.push("web", "1");
    let files = registry.storage().files;
    let inventory = Inventory::read(&files).unwrap();
    let graph = Graph::new("web", &inventory.repositories["web"], &[]);
    let (removal, _) = Removal::of_image(&graph, &name("web", "1", "")).unwrap();
    registry.push("web", "1");
    assert!(!removal.apply(&files, "web").unwrap());
    assert!(registry.tags() == ["1", ""] && registry.serves("web", &image));
}

#[test]
fn interrupted_sweep_is_repaired() {
    let registry = Registry::new();
    let layer = registry.layer("web");
    let image = registry.push_with("web", "1", &layer);
    for entry in [Entry::layer("web", &layer), Entry::blob(&layer), Entry::blob(&image)] {
        entry.hide(&registry.storage().files).unwrap();
    }
    assert_eq!(registry.collect(), 0);
    assert!(registry.serves("web", &image));
}

#[test]
fn unknown_manifest_format_keeps_all_layers() {
    let registry = Registry::new();
    let layer = registry.layer("web");
    let manifest = registry.manifest("web", &json!({"fsLayers": [{"blobSum": layer}]}));
    registry.tag("web", "1", &manifest);
    registry.advance(2 * GRACE_PERIOD);
    assert_eq!(registry.collect(), 0);
    assert!(registry.serves("web", &layer));
}

#[test]
fn symbolic_links_are_not_followed() {
    let (registry, outside) = (Registry::new(), Registry::new());
    let image = outside.push("web", "");
    let link = registry.dir.path().join("docker");
    std::os::unix::fs::symlink(outside.dir.path().join("docker"), link).unwrap();
    let result = registry.storage().expire(&[], Untagged::Remove, false, SystemTime::now());
    assert!(matches!(result, Err(StorageError::Io { .. })), "{result:?}");
    assert!(outside.serves("web", &image));
}
