//! Tests for `x-on-node-loss`, `x-backup` and `x-standby`.

use super::*;

/// Builds a file with a service that has the additional keys `service`, and a volume `data` that is
/// defined on line 3.
fn file(service: &str, volume: &str) -> String {
    format!("services: {{db: {{image: i, {service}}}}}\nvolumes:\n  data: {{{volume}}}\n")
}

/// Returns the policy labels of the only mount, without their `swarm.` prefix.
fn policy_labels(text: &str) -> String {
    let spec = first_service_spec(load_text(text).unwrap());
    let labels = spec.container().unwrap().mounts[0].volume_labels.iter();
    let labels = labels.filter_map(|(k, v)| Some(format!("{}:{v}", k.strip_prefix("swarm.")?)));
    labels.collect::<Vec<_>>().join(", ")
}

#[test]
fn converts_policies_to_labels_also_after_rendering() {
    let writer = "volumes: ['data:/d']";
    let cache = "volumes: ['data:/d'], x-on-node-loss: recreate";
    for (service, volume, expected) in [
        (writer, "", ""),
        (writer, "external: true, x-on-node-loss: recreate", "on-node-loss:recreate"),
        (cache, "", "on-node-loss:recreate"),
        (cache, "x-on-node-loss: wait", "on-node-loss:wait"),
        (cache, "x-backup: {to: s3}", "backup.target:s3"),
        (writer, "x-backup: off, x-standby: off", "backup:off, standby:off"),
        (cache, "x-backup: off", "backup:off, on-node-loss:recreate"),
        (cache, "x-standby: {}", "standby.failover:manual"),
        (
            writer,
            "x-standby: {every: 5s, failover: auto}",
            "standby.every:5s, standby.failover:auto",
        ),
        ("volumes: ['data:/d:ro']", "x-backup: {to: s3}", ""),
        (writer, "x-backup: {target: s3, keep: 7}", "backup.keep:7, backup.target:s3"),
        (
            writer,
            "x-backup: {to: s3, keep: {weekly: 4, daily: 7}, verify: false, before: 'dump $$DB'}",
            "backup.before:dump $DB, backup.keep:daily=7 weekly=4, backup.target:s3, \
             backup.verify:off",
        ),
    ] {
        let text = file(service, volume);
        assert_eq!(policy_labels(&text), expected, "{text}");
        let rendered = render(&[Source::Stdin(text)], &BTreeMap::new(), true).unwrap().text;
        assert_eq!(policy_labels(&rendered), expected, "{rendered}");
    }
}

#[test]
fn rejects_invalid_policies_with_position() {
    for (volume, expected) in [
        ("x-on-node-loss: never", "x-on-node-loss: must be one of wait, recreate, rebuild"),
        ("x-standby: {max-loss: 5s}", "x-standby: invalid max-loss"),
        ("x-backup: {keep: 3}", "x-backup: target is required"),
        ("x-backup: {to: a, target: b}", "x-backup.to: to is an alias of target"),
        ("x-backup: {to: 's3:host/bucket'}", "x-backup.to: must be the name of a backup target"),
        ("x-backup: {to: a, shedule: x}", "unknown key, did you mean \"schedule\"?"),
        ("x-backup: {to: a, schedule: daily}", "x-backup.schedule: must be a cron expression"),
        ("x-backup: {to: a, keep: 0}", "x-backup.keep: invalid retention"),
        ("x-backup: {to: a, keep: {daily: x}}", "x-backup.keep.daily: must be an integer"),
        ("x-backup: {to: a}, x-on-node-loss: recreate", "cannot be backed up"),
        ("x-backup: {to: a}, driver_opts: {type: tmpfs, device: tmpfs}", "without driver_opts"),
    ] {
        let error = load_text(&file("volumes: ['data:/d']", volume)).unwrap_err().to_string();
        assert!(error.contains(":3:") && error.contains(expected), "{volume}: {error}");
    }
}

#[test]
fn warns_about_backup_without_writer() {
    let stack = load_text(&file("volumes: ['data:/d:ro']", "x-backup: {to: s3}")).unwrap();
    assert!(stack.warnings[0].to_string().contains("no service of the stack writes"));
}

#[test]
fn misspelled_retention_key_is_one_error() {
    let text = file("volumes: ['data:/d']", "x-backup: {to: a, keep: {dayly: 1}}");
    let error = load_text(&text).unwrap_err().to_string();
    assert!(error.contains("did you mean") && !error.contains("invalid retention"), "{error}");
}
