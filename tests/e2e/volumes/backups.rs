//! Backups, restores and disaster recovery, checked with the real restic and S3 server.

use std::path::Path;
use std::process::Command;

use support::{Cluster, Outcome, S3Server, binary, cases};
use tempfile::TempDir;

use super::{
    assert_fails, create_stateful, data_dir, describe, exec, mount_volume_dir, populate, wait_on,
    wait_output,
};

/// Shell command that damages the data packs below the current directory, but keeps their sizes.
const CORRUPT_LARGE_PACKS: &str = "for pack in $(find . -type f -size +100k); do \
    dd if=/dev/zero of=$pack bs=64 seek=100 count=1 conv=notrunc; done";

/// A cluster with the directory target `disk`.
struct Fixture {
    cluster: Cluster,
    dir: TempDir,
}

impl Fixture {
    fn new(workers: u8) -> Self {
        let dir = TempDir::new_in("/var/tmp").unwrap();
        // The hosts reach the S3 server through a route on the lab's subnet.
        let fixture = Self { cluster: Cluster::on_lan(1, workers), dir };
        std::fs::create_dir(fixture.path("target")).unwrap();
        fixture
            .create_target("--cluster-snapshots=false disk", &fixture.path("target"), "correct")
            .ok();
        fixture
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Creates a target. `flags` ends with its name.
    fn create_target(&self, flags: &str, url: &str, password: &str) -> Outcome {
        let file = self.path(password);
        std::fs::write(&file, password).unwrap();

        let local = url.starts_with('/');
        let line = format!(
            "swarmctl backup-target create --local={local} --password-file {file} {flags} {url}"
        );
        Outcome::run(self.cluster.shell_command("m1", &line).envs(S3Server::CREDENTIALS))
    }

    fn ctl(&self, line: &str) -> String {
        self.cluster.shell("m1", &format!("swarmctl {line}")).ok()
    }
}

#[test]
#[ignore = "needs root"]
fn backs_up_to_a_directory() {
    cases!(
        Fixture::new(0),
        [restores_a_point_in_time, empty_volume_is_not_taken_for_the_latest_data]
    );
}

#[test]
#[ignore = "needs root"]
fn backs_up_dumps() {
    cases!(
        Fixture::new(0),
        [
            dump_keeps_the_task_running,
            dump_is_loaded_and_checked,
            incomplete_backups_displace_nothing
        ]
    );
}

#[test]
#[ignore = "needs root"]
fn reports_failures_of_the_target() {
    cases!(Fixture::new(0), [failures_leave_the_volume_intact, retention_reports_a_damaged_backup]);
}

fn restores_a_point_in_time(fixture: &Fixture) {
    let cluster = &fixture.cluster;
    create_stateful(cluster, "db", "m1", "");
    exec(cluster, "db", "echo first > /data/file");
    fixture.ctl("volume backup create db --target disk");
    let between = Outcome::run(Command::new("date").arg("+%s.%N")).ok();
    wait_on(cluster, "db", "m1");
    exec(cluster, "db", "echo second > /data/file");
    fixture.ctl("volume backup create db --target disk");
    assert_eq!(fixture.ctl("volume backup ls -q db").lines().count(), 2);

    fixture.ctl("volume restore db --to latest");
    let restored = std::fs::read_to_string(data_dir(cluster, "m1", "latest").join("file"));
    assert_eq!(restored.unwrap(), "second\n");
    let error = cluster.ctl("m1", &["volume", "restore", "db", "--to", "latest"]).failure();
    assert!(error.contains("use --force"), "{error}");
    fixture.ctl(&format!("volume restore --yes db --at {between}"));
    assert_eq!(exec(cluster, "db", "cat /data/file"), "first");
}

fn dump_keeps_the_task_running(fixture: &Fixture) {
    let cluster = &fixture.cluster;
    let policy = ",volume-label=swarm.backup.target=disk,volume-label=swarm.backup.keep=1,\
        volume-label=swarm.backup.before=hostname > /data/dump";
    create_stateful(cluster, "dumped", "m1", policy);
    let container = exec(cluster, "dumped", "hostname");
    assert!(fixture.ctl("volume backup create dumped").contains("dump"));
    assert_eq!(exec(cluster, "dumped", "hostname; cat /data/dump"), [&*container; 2].join("\n"));

    assert_fails(
        cluster,
        "volume backup create dumped --before 'echo no database; exit 3'",
        "no database",
    );
    let problems = wait_output(cluster, "doctor", "no database");
    assert!(problems.contains("'swarmctl volume backup create dumped'"), "{problems}");
    assert!(problems.contains("none of its dumps has been loaded"), "{problems}");
    fixture.ctl("volume backup create dumped");
    support::eventually("the first backup is deleted", || {
        let ids = fixture.ctl("volume backup ls -q dumped");
        if ids.lines().count() == 1 { Ok(()) } else { Err(ids) }
    });
}

fn dump_is_loaded_and_checked(fixture: &Fixture) {
    let cluster = &fixture.cluster;
    let file = "{services: {db: {image: busybox, stop_signal: KILL, \
        volumes: [{type: volume, source: data, target: /data, volume: {subpath: db}}], \
        command: sleep 1000, healthcheck: {test: test ! -e /data/bad, interval: 200ms}}}, \
        volumes: {data: {x-backup: {target: disk, healthcheck: true, keep: 1, \
        before: echo $$HOSTNAME > /data/dump, restore: mv /data/dump /data/$$(cat /data/name)}}}}";
    fixture.ctl("volume create app_data");
    std::fs::create_dir(data_dir(cluster, "m1", "app_data").join("db")).unwrap();
    cluster.shell("m1", &format!("echo '{file}' | swarmctl stack deploy -q -c - app")).ok();
    wait_on(cluster, "app_db", "m1");

    let container = exec(cluster, "app_db", "echo loaded > /data/name; hostname");
    fixture.ctl("volume backup create app_data");
    let last_backup = || fixture.ctl("volume ls -f name=app_data --format {{.LastBackup}}");
    assert!(last_backup().ends_with("(dump not verified)"));
    let checks = fixture.ctl("volume verify app_data");
    assert!(last_backup().ends_with("ago"));
    assert!(checks.contains("its dump was loaded; the service became healthy"), "{checks}");

    // A restore loads the dump too.
    fixture.ctl("volume backup create app_data");
    assert_fails(cluster, "volume restore app_data < /dev/null", "--yes");
    fixture.ctl("volume restore --yes app_data");
    assert!(last_backup().ends_with("ago"));
    assert_eq!(exec(cluster, "app_db", "cat /data/loaded"), container);

    // The service would be unhealthy after a restore of this backup.
    exec(cluster, "app_db", "echo bad > /data/name");
    fixture.ctl("volume backup create app_data");
    assert_fails(cluster, "volume verify app_data", "health");
    assert!(last_backup().ends_with("(dump not verified)"));
    let ids = fixture.ctl("volume backup ls -q app_data");
    assert_eq!(ids.lines().count(), 3, "retention should keep the verified and the loaded backup");
}

fn incomplete_backups_displace_nothing(fixture: &Fixture) {
    let cluster = &fixture.cluster;
    let policy = ",volume-label=swarm.backup.target=disk,volume-label=swarm.backup.keep=1,\
        volume-label=swarm.backup.before=date > /data/dump";
    create_stateful(cluster, "full", "m1", policy);
    exec(cluster, "full", "head -c 100000 /dev/urandom > /data/file");
    fixture.ctl("volume backup create full");
    let good = fixture.ctl("volume backup ls -q full");

    assert_fails(
        cluster,
        "volume backup create full --before 'missing_dump | gzip'",
        "missing_dump",
    );
    exec(cluster, "full", "rm /data/file");
    let warning = fixture.ctl("volume backup create full 2>&1");
    assert!(warning.contains("shrank from 100kB"), "{warning}");
    wait_output(cluster, "doctor", "--accept-shrink");
    assert!(fixture.ctl("volume backup ls -q full").contains(&good));

    // An unmounted share looks like a target without the repository.
    std::fs::rename(fixture.path("target/volumes/full"), fixture.path("moved")).unwrap();
    assert_fails(cluster, "volume backup create full", "--new-repository");
}

/// 0.1.0 kept the byte order mark of a password file. A second mark gives the same target.
#[test]
#[ignore = "needs root"]
fn backs_up_to_a_directory_whose_password_has_a_mark() {
    let fixture = Fixture::new(0);
    let target = fixture.path("marked");
    std::fs::create_dir(&target).unwrap();
    fixture
        .create_target("--cluster-snapshots=false marked", &target, "\u{feff}\u{feff}correct")
        .ok();
    fixture.ctl("cluster snapshot save --target marked");
    fixture.ctl("backup-target rm marked");

    let plan = fixture.ctl(&format!(
        "cluster recover --dry-run --from {target} --password-file {} --state-dir {} \
         --advertise-addr {} 2>&1",
        fixture.path("correct"),
        fixture.path("recovered"),
        fixture.cluster.address("m1"),
    ));
    assert!(plan.contains("Recover cluster"), "{plan}");

    fixture.create_target("--cluster-snapshots=false marked", &target, "\u{feff}correct").ok();
    assert_eq!(fixture.ctl("backup-target ls --format {{.Type}} marked"), "cluster");
}

fn failures_leave_the_volume_intact(fixture: &Fixture) {
    let cluster = &fixture.cluster;
    create_stateful(cluster, "safe", "m1", "");
    exec(cluster, "safe", "head -c 500000 /dev/urandom > /data/file");
    fixture.ctl("volume backup create safe --target disk");
    wait_on(cluster, "safe", "m1");
    let before = exec(cluster, "safe", "echo newer > /data/file; hostname");

    let target = fixture.path("target");
    assert_fails(cluster, &format!("backup-target create new {target}"), "--password-file");
    fixture.create_target("--skip-check wrong", &target, "incorrect").ok();
    assert_fails(cluster, "volume restore --yes safe --target wrong", "password");
    assert_fails(cluster, "volume backup create safe --target wrong", "password");
    let error = fixture.create_target("gone", &fixture.path("unmounted"), "correct").failure();
    assert!(error.contains("No such file"), "{error}");
    fixture.create_target("--skip-check gone", &fixture.path("unmounted"), "correct").ok();
    assert_fails(cluster, "volume backup create safe --target gone", "unmounted");
    let empty = fixture.path("empty");
    std::fs::create_dir(&empty).unwrap();
    assert_fails(cluster, &format!("backup-target create share {empty}"), "own disk");
    fixture.ctl(&format!("backup-target create --skip-check share {target}"));
    assert_fails(
        cluster,
        "volume backup create safe --target share",
        "not on a network filesystem",
    );
    fixture.ctl("volume verify safe --target disk");
    super::run_in(Path::new(&fixture.path("target/volumes/safe/data")), CORRUPT_LARGE_PACKS);
    assert_fails(cluster, "volume verify safe --target disk", "damaged");
    assert_fails(cluster, "volume restore --yes safe --target disk", "damaged");
    assert_eq!(exec(cluster, "safe", "cat /data/file; hostname"), format!("newer\n{before}"));

    // restic names the command that repairs the repository.
    let restic = format!("{} --no-cache --retry-lock 1m", binary("swarmd-restic").display());
    let repair = format!(
        "cd {} && eval \"$(swarmctl backup-target env disk safe)\" && \
         {restic} $({restic} check --read-data 2>&1 | sed -n 's/^restic repair packs/repair packs/p')",
        fixture.path("")
    );
    cluster.shell("m1", &repair).ok();
    let snapshots = fixture.path("target/volumes/safe/snapshots");
    let first = fixture.ctl("volume backup ls -q --target disk safe");
    fixture.ctl("volume backup create safe --target disk");
    fixture.ctl("volume verify safe --target disk");

    // The target loses its latest backup.
    super::run_in(Path::new(&snapshots), &format!("ls | grep -v ^{first} | xargs rm"));
    assert_fails(cluster, "volume verify safe --target disk", "is missing");
    assert_fails(cluster, "volume restore --yes safe --target disk", "is missing");
}

/// If a backup stops the task, retention runs after the operation has ended.
fn retention_reports_a_damaged_backup(fixture: &Fixture) {
    let cluster = &fixture.cluster;
    let policy = ",volume-label=swarm.backup.target=disk,volume-label=swarm.backup.keep=2";
    create_stateful(cluster, "rotten", "m1", policy);
    fixture.ctl("volume backup create rotten");
    let intact = fixture.ctl("volume backup ls -q rotten");
    exec(cluster, "rotten", "head -c 500000 /dev/urandom > /data/file");
    fixture.ctl("volume backup create rotten");

    // A verification starts only after the deletion of old backups has ended.
    fixture.ctl("volume verify rotten");
    let packs = fixture.path("target/volumes/rotten/data");
    super::run_in(Path::new(&packs), "find . -type f -size +100k -delete");
    fixture.ctl("volume backup create --detach rotten");
    wait_output(cluster, "doctor", "volume rotten: the last backup failed");
    assert!(fixture.ctl("volume backup ls -q rotten").contains(&intact));
}

fn empty_volume_is_not_taken_for_the_latest_data(fixture: &Fixture) {
    let cluster = &fixture.cluster;
    create_stateful(cluster, "renewed", "m1", "");
    exec(cluster, "renewed", "echo old > /data/file");
    fixture.ctl("volume backup create renewed --target disk");
    let old = fixture.ctl("volume backup ls -q renewed");

    // The new data has the same size, so the backup does not count as shrunk.
    fixture.ctl("volume abandon --yes --force renewed");
    wait_output(cluster, "exec renewed sh -c 'test ! -e /data/file && echo is-empty'", "is-empty");
    exec(cluster, "renewed", "echo new > /data/file");
    fixture.ctl("volume backup create renewed");

    assert_fails(cluster, "volume restore --yes renewed", &format!("use '--backup {old}'"));
    fixture.ctl(&format!("volume restore --yes --backup {old} renewed"));
    fixture.ctl("volume backup create renewed");
    fixture.ctl("volume restore --yes renewed");
    assert_eq!(exec(cluster, "renewed", "cat /data/file"), "old");
}

#[test]
#[ignore = "needs root, mkfs.xfs, rclone, weed"]
fn reflink_backup_keeps_the_task_running() {
    let fixture = Fixture::new(0);
    let (cluster, image) = (&fixture.cluster, fixture.path("xfs"));
    cluster.run_on_host("m1", &format!("truncate -s 4G {image} && mkfs.xfs -q {image}")).ok();
    mount_volume_dir(cluster, "m1", &format!("-o loop {image}"));
    create_stateful(cluster, "db", "m1", "");
    let container = exec(cluster, "db", "echo data > /data/file; hostname");
    assert!(fixture.ctl("volume backup create db").contains("freeze"));
    assert_eq!(exec(cluster, "db", "hostname"), container);
    fixture.ctl("volume restore db --to copy");
    let file = data_dir(cluster, "m1", "copy").join("file");
    assert_eq!(cluster.run_on_host("m1", &format!("cat {}", file.display())).ok(), "data");
}

#[test]
#[ignore = "needs root"]
fn scheduled_backup_runs_when_due() {
    let fixture = Fixture::new(0);
    let file = "{services: {db: {image: busybox, command: sleep 1000, stop_signal: KILL, \
        volumes: [data:/data]}}, volumes: {data: {x-backup: {target: disk, \
        schedule: \"* * * * *\", before: date > /data/dump}}}}";
    let cluster = &fixture.cluster;
    cluster.shell("m1", &format!("echo '{file}' | swarmctl stack deploy -q -c - shop")).ok();
    support::eventually_within(std::time::Duration::from_secs(150), "a backup exists", || {
        let backups = fixture.ctl("volume backup ls shop_data");
        if backups.contains("dump") { Ok(()) } else { Err(backups) }
    });
}

/// A stack on the worker, with a secret and a volume whose `restore` command needs that secret.
const SHOP: &str = "{services: {db: {image: busybox, command: sleep 1000, stop_signal: KILL, \
    secrets: [token], volumes: [data:/data], \
    deploy: {placement: {constraints: [node.labels.db==true]}}}}, \
    secrets: {token: {external: true}}, \
    volumes: {data: {x-backup: {target: s3, before: cp /data/rows /data/dump, \
    restore: cat /run/secrets/token /data/dump > /data/rows}}}}";

/// Follows "Recover after losing every host" in the guide. The new host receives only the address,
/// the access key and the password of the target.
#[test]
#[ignore = "needs root, python3, rclone, weed"]
fn cluster_and_volumes_are_recovered_from_s3() {
    let s3 = S3Server::start();
    let fixture = Fixture::new(1);
    create_stateful(&fixture.cluster, "db", "w1", "");
    let source = data_dir(&fixture.cluster, "w1", "db");
    populate(&source);
    let expected = describe(&source);

    let error = fixture.create_target("offline", &s3.url("other"), "correct").failure();
    assert!(error.contains("unreachable"), "{error}");
    fixture.create_target("--skip-check offline", &s3.url("other"), "correct").ok();
    assert_fails(&fixture.cluster, "volume backup create db --target offline", "unreachable");

    s3.connect(&fixture.cluster);
    let error = fixture.create_target("s3", &s3.url("cluster"), "correct").failure();
    assert!(error.contains("has no versioning"), "{error}");
    fixture
        .create_target("--allow-unversioned --cluster-snapshots s3", &s3.url("cluster"), "correct")
        .ok();
    deploy_shop(&fixture);
    fixture.ctl("volume backup create shop_data");
    fixture.ctl("volume backup create db --target s3");
    fixture.ctl("cluster snapshot save --target s3");

    let contents = fixture.ctl("backup-target ls --format {{.Type}}:{{.Name}} s3");
    assert_eq!(contents, "cluster:\nvolume:db\nvolume:shop_data");
    let error = fixture.create_target("again", &s3.url("cluster"), "incorrect").failure();
    assert!(error.contains("this password does not open"), "{error}");

    let (restic, output) =
        (binary("swarmd-restic").display().to_string(), fixture.path("restored"));
    let restore = format!(
        "eval \"$(swarmctl backup-target env s3 db)\" && {restic} --no-cache --retry-lock 1m check --read-data && \
         {restic} --no-cache --no-lock restore --sparse latest --target {output}"
    );
    fixture.cluster.shell("m1", &restore).ok();
    assert_eq!(describe(&Path::new(&output).join("data")), expected);

    let password_file = fixture.path("correct");
    drop(fixture.cluster);
    let (cluster, instructions) = recover(&s3, &password_file);
    cluster.load_busybox("m1");

    let commands = |prefix: &'static str| {
        instructions.lines().map(str::trim).filter(move |line| line.starts_with(prefix))
    };
    for removal in commands("swarmctl node rm") {
        cluster.shell("m1", removal).ok();
    }
    cluster.shell("m1", "swarmctl node update --label-add db=true m1").ok();
    for restore in commands("swarmctl volume restore") {
        cluster.shell("m1", restore).ok();
    }

    wait_on(&cluster, "db", "m1");
    assert_eq!(describe(&data_dir(&cluster, "m1", "db")), expected);
    assert_eq!(exec(&cluster, "shop_db", "cat /run/secrets/token"), "s3cret");
    assert_eq!(exec(&cluster, "shop_db", "cat /data/rows"), "s3cret\nrow");
    let backups = cluster.shell("m1", "swarmctl volume backup ls --target s3 db 2>&1").ok();
    assert!(backups.contains("other cluster") && backups.contains("never expire"), "{backups}");

    s3.enable_versioning();
    let create = format!("swarmctl backup-target create versioned {}", s3.url("versioned"));
    Outcome::run(cluster.shell_command("m1", &create).envs(S3Server::CREDENTIALS)).ok();
}

/// Fedora 44 has only one of the bundles of trusted certificates:
/// <https://fedoraproject.org/wiki/Changes/droppingOfCertPemFile>.
#[test]
#[ignore = "needs root, rclone, weed"]
fn backs_up_over_https_with_the_certificates_of_fedora() {
    let (s3, certificate) = S3Server::start_with_tls();
    s3.enable_versioning();
    let fixture = Fixture::new(0);
    let cluster = &fixture.cluster;
    s3.connect(cluster);

    let url = format!("s3:{}", s3.https_url());
    let error = fixture.create_target("s3", &url, "correct").failure();
    assert!(error.contains("certificate"), "{error}");

    // The mount exists only in the namespace of the host.
    let replace_bundles = format!(
        "cp -a /etc /run/etc && rm -rf /run/etc/ssl /run/etc/pki && \
         mkdir -p /run/etc/pki/ca-trust/extracted/pem && \
         echo '{certificate}' > /run/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem && \
         mount -n --bind /run/etc /etc"
    );
    cluster.lab_command("stop", &["m1"]).ok();
    cluster.run_on_host("m1", &replace_bundles).ok();
    let mut start = cluster.build_lab_command("start", &["m1"]);
    Outcome::run(start.env_remove("SSL_CERT_FILE").env_remove("SSL_CERT_DIR")).ok();

    create_stateful(cluster, "db", "m1", "");
    exec(cluster, "db", "echo row > /data/file");
    fixture.create_target("s3", &url, "correct").ok();
    fixture.ctl("volume backup create db --target s3");

    fixture.ctl("volume restore db --target s3 --to copy");
    let restored = std::fs::read_to_string(data_dir(cluster, "m1", "copy").join("file"));
    assert_eq!(restored.unwrap(), "row\n");
}

fn deploy_shop(fixture: &Fixture) {
    let cluster = &fixture.cluster;
    fixture.ctl("node update --label-add db=true w1");
    cluster.shell("m1", "echo s3cret | swarmctl secret create token -").ok();
    cluster.shell("m1", &format!("echo '{SHOP}' | swarmctl stack deploy -q -c - shop")).ok();

    wait_on(cluster, "shop_db", "w1");
    exec(cluster, "shop_db", "echo row > /data/rows");
}

/// Creates a new host and recovers the cluster on it from a target. Also returns the output of the
/// recovery.
fn recover(s3: &S3Server, password_file: &str) -> (Cluster, String) {
    let (cluster, url) = (Cluster::unjoined(1), s3.url("cluster"));
    s3.connect(&cluster);
    cluster.lab().stop("m1").expect("failed to stop daemon");

    // Without the variable, the recovery would replace the state of the machine.
    let state_dir = cluster.run_on_host("m1", "echo $SWARMD_STATE_DIR").ok();
    assert_eq!(Path::new(&state_dir), cluster.state_dir("m1"));

    let address = cluster.address("m1");
    let line = format!(
        "{} cluster recover --yes --from {url} --password-file {password_file} \
         --advertise-addr {address} --listen-addr {address}:2377",
        binary("swarmctl").display()
    );
    let mut on_host = cluster.lab().command("m1", "sh").expect("host should be running");
    let output = Outcome::run(on_host.args(["-c", &line]).envs(S3Server::CREDENTIALS)).ok();

    cluster.lab().start("m1").expect("failed to start daemon");
    (cluster, output)
}
