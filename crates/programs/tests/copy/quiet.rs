//! Copies that need no pause, because nothing writes to the source.

use std::path::Path;

use swarm_volume::job::{Command, Event, Job, Moment};
use swarm_volume::worker::Worker;

use crate::filesystem::{Filesystem, shell};
use crate::rounds::wait_until_old;
use crate::transfer::{PROGRAM, Transfer, outcome};
use crate::tree::Trees;

async fn quiet_trees(filesystem: &Filesystem) -> Trees {
    let trees = Trees::create_in(filesystem.path());
    shell(&trees.source, "mkdir album; seq 3000 | split -l 1 -a 3 - album/; echo old > last");
    wait_until_old(&trees.source.join("last")).await;
    trees
}

async fn capture(trees: &Trees, moment: Moment) -> Transfer {
    let job = Job::Capture { source: trees.source.clone(), moment };
    Transfer::with_sender(&job, &trees.destination, 0).await
}

#[tokio::test]
#[ignore = "needs root, mkfs.xfs"]
async fn only_a_busy_or_shared_capture_needs_a_pause() {
    let filesystem = Filesystem::xfs();
    let trees = quiet_trees(&filesystem).await;
    shell(&trees.destination, "echo stale > last; echo stale > removed");

    let mut transfer = capture(&trees, Moment::Any).await;
    assert!(!transfer.sender.needs_pause().await.unwrap());
    transfer.receiver.wait(|_, _| ()).await.unwrap();
    trees.assert_equal();

    let mut shared = capture(&trees, Moment::Finalize).await;
    assert!(shared.sender.needs_pause().await.unwrap());
    shared.sender.kill().await;
    shared.receiver.kill().await;

    let mut busy = capture(&trees, Moment::Any).await;
    let writer = async {
        loop {
            std::fs::write(trees.source.join("last"), "new").unwrap();
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        needs_pause = busy.sender.needs_pause() => assert!(needs_pause.unwrap()),
        () = writer => {}
    }

    busy.sender.send(Command::Finalize).await;
    busy.sender.wait_for_event(Event::Captured).await.unwrap();
    busy.sender.send(Command::Confirm).await;
    busy.receiver.wait(|_, _| ()).await.unwrap();
    trees.assert_equal();
}

#[tokio::test]
#[ignore = "needs root, mkfs.xfs"]
async fn clones_a_quiet_source_without_a_pause() {
    let filesystem = Filesystem::xfs();
    let trees = quiet_trees(&filesystem).await;
    let (source, destination) = (trees.source.clone(), trees.destination.clone());

    let job = Job::Reflink { source, destination, moment: Moment::Any };
    let mut worker = Worker::start(Path::new(PROGRAM), &job).await.unwrap();
    assert_eq!(outcome(&mut worker).await, Event::Finished(Vec::new()));
    trees.assert_equal();
}
