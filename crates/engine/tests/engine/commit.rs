//! Tests for committing containers to images.

use std::fs;

use swarm_engine::ContainerSpec;
use swarm_image::NewImage;

use crate::node::{TestNode, node, sh};
use crate::userns::UsernsNetwork;

impl TestNode {
    /// Imports the test root filesystem as an image.
    async fn import_rootfs(&self, name: &str) {
        let mut archive = tar::Builder::new(Vec::new());
        archive.follow_symlinks(false);
        archive.append_dir_all(".", &self.rootfs().layers[0]).unwrap();
        let archive = std::io::Cursor::new(archive.into_inner().unwrap());
        self.engine.images().import(archive, NewImage::named(name)).await.unwrap();
    }

    /// Runs a script in a container of `image` and returns its output.
    async fn run_image(&self, image: &str, script: &str) -> String {
        let container = self.engine.create(image_spec(image, script)).await.unwrap();
        self.engine.start(&container.id).await.unwrap();
        self.wait_for_exit(&container).await;
        self.log_output(&container).await
    }
}

fn image_spec(image: &str, script: &str) -> ContainerSpec {
    ContainerSpec { image: image.to_owned(), ..sh(script) }
}

const MODIFY_SCRIPT: &str = "cd /data; b=/bin/busybox; echo new > own; ln own same; $b chown \
 33:34 own; \
     chmod 4750 own; ln -s own link; $b rm -r sub /etc/group; mkdir sub; echo up; sleep 1000";
const INSPECT_SCRIPT: &str = "ls -1 /data /etc; cat /data/link; stat -c '%u:%g %a %h' /data \
 /data/own; \
     ls /data/sub | wc -l";
const EXPECTED_OUTPUT: &str = "/data:\nlink\nown\nsame\nsub\n\n/etc:\nhostname\nhosts\npasswd\n\
     resolv.conf\nnew\n33:34 755 1\n33:34 4750 2\n0\n";

#[tokio::test]
#[ignore = "needs root"]
async fn commit_preserves_files_with_and_without_userns() {
    let node = node().await;
    node.import_rootfs("base").await;
    let network = UsernsNetwork::new();
    for (name, spec) in [
        ("plain", image_spec("base", MODIFY_SCRIPT)),
        ("own", network.with_userns(image_spec("base", MODIFY_SCRIPT))),
    ] {
        let container = node.engine.create(spec).await.unwrap();
        node.engine.start(&container.id).await.unwrap();
        node.wait_for_output(&container, "up").await;
        let image = node.engine.commit(&container.id, NewImage::named(name), true).await.unwrap();
        assert_eq!((image.layers.len(), image.config.cmd.len()), (2, 3));
        assert!(
            !node.engine.inspect(&container.id).unwrap().is_paused,
            "container should be unpaused"
        );
        assert_eq!(node.run_image(name, INSPECT_SCRIPT).await, EXPECTED_OUTPUT, "{name}");
    }
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn commit_succeeds_while_the_container_exits() {
    let node = node().await;
    node.import_rootfs("base").await;

    for _ in 0..10 {
        let container = node.engine.create(image_spec("base", "true")).await.unwrap();
        node.engine.start(&container.id).await.unwrap();
        node.engine.commit(&container.id, NewImage::named("exiting"), true).await.unwrap();
        node.wait_for_exit(&container).await;
    }

    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn commit_skips_empty_layer_and_keeps_symlinks() {
    let node = node().await;
    node.import_rootfs("base").await;
    let unchanged = node.engine.create(image_spec("base", "true")).await.unwrap();
    let image = node.engine.commit(&unchanged.id, NewImage::named("same"), true).await.unwrap();
    assert_eq!((image.layers.len(), image.history.last().unwrap().empty_layer), (1, true));

    let secret = node.dir().join("secret");
    fs::create_dir(&secret).unwrap();
    fs::write(secret.join("file"), "host data").unwrap();
    let script = format!("ln -s {} /out; ln -s {0}/file /one", secret.display());
    let linked = node.engine.create(image_spec("base", &script)).await.unwrap();
    node.engine.start(&linked.id).await.unwrap();
    node.wait_for_exit(&linked).await;
    node.engine.commit(&linked.id, NewImage::named("linked"), true).await.unwrap();
    let output = node.run_image("linked", "readlink /one; cat /one /out/file 2>&1").await;
    assert!(
        output.starts_with(secret.to_str().unwrap()) && !output.contains("host data"),
        "{output}"
    );
    node.remove_all_containers().await;
}
