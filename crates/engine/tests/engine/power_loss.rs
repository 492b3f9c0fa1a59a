//! Simulates a power failure at each write of a container record. The engine must reopen, and every
//! container with a record must be able to restart.

use std::fs::{self, File};
use std::path::Path;

use swarm_disk::PowerLossRecorder;
use swarm_engine::Phase;

use crate::node::{TestNode, node, sh};

#[tokio::test]
#[ignore = "needs root"]
async fn power_loss_preserves_existing_containers() {
    let mut node = node().await;
    let old = node.run(sh("exit 3")).await;
    node.wait_for_exit(&old).await;
    let containers = node.config.root.join("containers");
    let recorder = PowerLossRecorder::start(&containers, &node.dir().join("cuts"));
    // Restart one container and create another.
    node.engine.start(&old.id).await.unwrap();
    node.wait_for_exit(&old).await;
    let new = node.run(sh("exit 4")).await;
    node.wait_for_exit(&new).await;

    let mut container_counts = Vec::new();
    for copy in recorder.finish().unwrap() {
        node.simulate_power_loss(&copy);
        node.reopen().await;
        let containers = node.engine.list();
        for state in &containers {
            let Phase::Exited(status) = &state.phase else { panic!("{copy:?}: {state:?}") };
            assert!(status.node_restarted, "{copy:?}");
        }
        for (container, code) in [(&old, 3), (&new, 4)] {
            if containers.iter().any(|state| state.id == container.id) {
                node.engine.start(&container.id).await.unwrap();
                assert_eq!(node.wait_for_exit(container).await.code, code, "{copy:?}");
            }
        }
        container_counts.push(containers.len());
    }
    assert_eq!(container_counts, [1, 1, 1, 1, 1, 1, 1, 2]);
    node.remove_all_containers().await;
}

impl TestNode {
    /// Replaces the containers directory with `copy`, truncates unsynced files, and deletes the run
    /// directory.
    fn simulate_power_loss(&self, copy: &Path) {
        for container in fs::read_dir(copy).unwrap() {
            for file in fs::read_dir(container.unwrap().path()).unwrap() {
                let file = file.unwrap();
                if file.file_type().unwrap().is_file() && file.file_name() != "record.json" {
                    File::create(file.path()).unwrap();
                }
            }
        }
        let containers = self.config.root.join("containers");
        fs::remove_dir_all(&containers).unwrap();
        fs::rename(copy, &containers).unwrap();
        fs::remove_dir_all(&self.config.run_dir).unwrap();
    }
}
