//! The restic process of a job.

use swarm_volume::job::Event;

use super::*;

/// Starts a backup that does not end, and returns it with the directory of its restic in `/proc`.
async fn start_endless_backup(fixture: &Fixture) -> (Worker, PathBuf) {
    let name = fixture.dir.path().file_name().unwrap();
    File::create(fixture.source.join(name)).unwrap().set_len(1 << 40).unwrap();
    fixture.prepare().await.unwrap();

    let job = fixture.backup_job(Rounds::One, false);
    let mut worker = Worker::start(Path::new(PROGRAM), &job).await.unwrap();
    let event = worker.next_event().await;
    assert!(matches!(event, Event::Progress { .. }), "{event:?}");

    let is_restic = |process: &PathBuf| {
        fs::read_to_string(process.join("comm")).is_ok_and(|name| name == "restic\n")
            && process.join("root/data").join(name).exists()
    };
    let mut processes = fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().path());
    (worker, processes.find(is_restic).unwrap())
}

#[tokio::test]
#[ignore = "needs root"]
async fn restic_sees_only_the_volume_and_the_repository() {
    let fixture = Fixture::new();
    let (_worker, process) = start_endless_backup(&fixture).await;

    assert!(fs::read_to_string(process.join("status")).unwrap().contains("Seccomp:\t2"));
    for namespace in ["ns/mnt", "ns/net", "ns/pid", "ns/uts"] {
        let own = Path::new("/proc/self").join(namespace).read_link().unwrap();
        assert_ne!(process.join(namespace).read_link().unwrap(), own);
    }

    for line in fs::read_to_string(process.join("mounts")).unwrap().lines() {
        let [_, path, _, options, ..] = line.split(' ').collect::<Vec<_>>()[..] else { continue };
        let is_data = options.contains("nodev,noexec") && options.contains("nosymfollow");
        let is_read_only = options.starts_with("ro,");

        let is_expected = match path {
            "/" | "/data" => is_data && is_read_only,
            "/repository" | "/tmp" => is_data,
            _ => is_read_only && (path == "/restic" || path.contains(".so.")),
        };
        assert!(is_expected, "{line}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn killed_job_leaves_no_process_and_blocks_no_other_node() {
    let fixture = Fixture::new();
    let (worker, process) = start_endless_backup(&fixture).await;

    worker.kill().await;
    assert!(!process.exists());
    assert_eq!(fixture.files("locks").len(), 1);

    // The worker inherits the hostname of this thread.
    nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWUTS).unwrap();
    nix::unistd::sethostname("successor").unwrap();
    fixture.prepare().await.unwrap();
    assert_eq!(fixture.files("locks"), []);
}

#[tokio::test]
#[ignore = "needs root"]
async fn lock_of_another_cluster_stays_and_is_no_damage() {
    let mut fixture = Fixture::new();
    let (worker, _) = start_endless_backup(&fixture).await;
    worker.kill().await;

    fixture.repository.owner = "staging".into();
    fixture.prepare().await.unwrap();
    let error = fixture.forget(1).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Locked, "{error}");
    assert!(error.message.contains("swarmd-"), "{error}");
}
