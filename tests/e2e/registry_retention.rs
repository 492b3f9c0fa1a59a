//! Removal of images from the cluster registry while it serves pushes and pulls.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use support::{Cluster, eventually, find_on_path};
use tempfile::TempDir;

/// Size of the layer that distinguishes the images, in bytes. It does not compress.
const LAYER_SIZE: u64 = 1 << 20;
/// Maximum number of pushes during a garbage collection.
const MAX_PUSHES: usize = 20;

fn ctl(cluster: &Cluster, line: &str) -> support::Outcome {
    cluster.ctl("m1", &line.split(' ').collect::<Vec<_>>())
}

/// Builds, pushes and signs an image with a new layer.
fn push(cluster: &Cluster, name: &str) {
    let dir = TempDir::new().unwrap();
    let mut random = std::io::Read::take(fs::File::open("/dev/urandom").unwrap(), LAYER_SIZE);
    std::io::copy(&mut random, &mut fs::File::create(dir.path().join("data")).unwrap()).unwrap();
    let dockerfile = "FROM busybox\nCOPY data /\nCMD [\"sleep\", \"1000\"]\n";
    fs::write(dir.path().join("Dockerfile"), dockerfile).unwrap();
    ctl(cluster, &format!("build --push -t {name} {}", dir.path().display())).ok();
}

/// Returns `TAG,SIGNED,USERS` for each image of a repository.
fn images(cluster: &Cluster, repository: &str) -> Vec<String> {
    let format = "{{.Tag}},{{.Signed}},{{join .UsedBy \",\"}}";
    let output = cluster.ctl("m1", &["registry", "ls", "--format", format, repository]).ok();
    output.lines().map(str::to_owned).collect()
}

/// Returns the number of files of at least [`LAYER_SIZE`] below `dir`.
fn count_layers(dir: &Path) -> usize {
    let count = |entry: fs::DirEntry| match entry.metadata().unwrap() {
        metadata if metadata.is_dir() => count_layers(&entry.path()),
        metadata => usize::from(metadata.len() >= LAYER_SIZE),
    };
    fs::read_dir(dir).unwrap().map(|entry| count(entry.unwrap())).sum()
}

/// Collects garbage while an image is pushed to new repositories, and returns the output and the
/// pushed names.
fn collect_during_pushes(cluster: &Cluster, image: &str) -> (String, Vec<String>) {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let pushes = scope.spawn(|| {
            let names = (0..MAX_PUSHES).map(|index| format!("localhost:5000/copies/{index}:1"));
            let names = names.take_while(|_| !is_done.load(Ordering::Relaxed));
            let push = |name: &String| {
                ctl(cluster, &format!("image tag {image} {name}")).ok();
                ctl(cluster, &format!("push {name}")).ok();
            };
            names.inspect(push).collect()
        });
        let outcome = ctl(cluster, "registry gc");
        is_done.store(true, Ordering::Relaxed);
        (outcome.ok(), pushes.join().unwrap())
    })
}

/// Checks that the registry has every blob of an image, by copying it to a new repository.
fn assert_complete(cluster: &Cluster, image: &str) {
    let copy = format!("localhost:5000/checked/{}", image.trim_start_matches("localhost:5000/"));
    ctl(cluster, &format!("registry promote {image} {copy}")).ok();
}

#[test]
#[ignore = "needs root, docker-registry"]
fn garbage_collection_frees_space_and_keeps_images_in_use() {
    find_on_path("docker-registry");
    let cluster = &Cluster::with_busybox(1, 0);
    assert!(ctl(cluster, "registry ls").failure().contains("no cluster registry exists"));
    let storage = TempDir::new_in("/var/tmp").unwrap();
    ctl(cluster, &format!("registry create --volume {}", storage.path().display())).ok();
    ctl(cluster, "trust key create release").ok();
    assert_eq!(ctl(cluster, "registry gc --dry-run").ok(), "Total reclaimable space: 0B");

    push(cluster, "web:1");
    ctl(cluster, "service create -d --replicas 0 --name web localhost:5000/web:1").ok();
    push(cluster, "web:1");
    ctl(cluster, "service update -d --image localhost:5000/web:1 web").ok();
    for name in ["web:2", "web:3", "web:3", "old:1"] {
        push(cluster, name);
    }
    let in_use = ["1,true,service web", "<none>,true,a revision of service web"];
    let expected = [&["3,true,", "<none>,true,", "2,true,"][..], &in_use].concat();
    assert_eq!(images(cluster, "web"), expected);
    assert!(ctl(cluster, "registry rm web:1").failure().contains("in use by service web"));
    assert!(ctl(cluster, "registry rm web:9").failure().contains("not found"));
    assert!(ctl(cluster, "registry rm localhost:5000/old:1").ok().contains("Deleted: old@sha256:"));
    assert!(ctl(cluster, "pull localhost:5000/old:1").failure().contains("not found"));

    ctl(cluster, "registry retention add --keep-last 1 web").ok();
    let stored = count_layers(storage.path());
    assert!(ctl(cluster, "registry gc --dry-run").ok().contains("Would remove: web:2"));
    assert_eq!(images(cluster, "web"), expected);
    // The pushes add the layer of the removed image again, while the collection deletes it.
    let (output, pushed) = collect_during_pushes(cluster, "localhost:5000/old:1");
    assert!(output.contains("Removed: web:2"), "{output}");
    assert_eq!(images(cluster, "web"), [&["3,true,"][..], &in_use].concat());
    assert_eq!(count_layers(storage.path()), stored - 2);
    let kept = ctl(cluster, "registry ls -q web").ok();
    let untagged = kept.lines().last().unwrap();
    ctl(cluster, &format!("image verify {untagged}")).ok();
    for image in pushed.iter().map(String::as_str).chain(kept.lines().take(2)) {
        assert_complete(cluster, image);
    }

    ctl(cluster, "service rm web").ok();
    ctl(cluster, "registry retention schedule 10s").ok();
    eventually("the scheduled collection removes the unused images", || {
        let images = images(cluster, "web");
        if images == ["3,true,"] { Ok(()) } else { Err(images.join("\n")) }
    });
}
