//! Schema of the keys in `deploy`.

use super::{Key, ignored, supported, supported_with_note};

/// Keys of the `deploy` section.
pub const DEPLOY_KEYS: &[Key] = &[
    supported_with_note(
        "services.*.deploy.mode",
        "replicated, global, replicated-job or global-job",
    ),
    supported_with_note("services.*.deploy.endpoint_mode", "vip or dnsrr"),
    supported("services.*.deploy.replicas"),
    supported("services.*.deploy.labels"),
    supported("services.*.deploy.update_config"),
    supported("services.*.deploy.update_config.parallelism"),
    supported("services.*.deploy.update_config.delay"),
    supported("services.*.deploy.update_config.failure_action"),
    supported("services.*.deploy.update_config.monitor"),
    supported("services.*.deploy.update_config.max_failure_ratio"),
    supported("services.*.deploy.update_config.order"),
    supported_with_note("services.*.deploy.update_config.x-ready-timeout", "2m by default"),
    supported_with_note(
        "services.*.deploy.update_config.x-canary",
        "true or a map; see [canary releases](how-to/canary.md)",
    ),
    supported_with_note(
        "services.*.deploy.update_config.x-canary.steps",
        "[10, 25, 50] by default",
    ),
    supported_with_note("services.*.deploy.update_config.x-canary.interval", "1m by default"),
    supported_with_note("services.*.deploy.update_config.x-canary.min_requests", "100 by default"),
    supported_with_note(
        "services.*.deploy.update_config.x-canary.max_error_increase",
        "1% by default",
    ),
    supported_with_note(
        "services.*.deploy.update_config.x-canary.max_latency_increase",
        "25% by default",
    ),
    supported_with_note(
        "services.*.deploy.update_config.x-canary.latency_floor",
        "20ms by default",
    ),
    supported_with_note("services.*.deploy.update_config.x-canary.timeout", "15m by default"),
    supported_with_note("services.*.deploy.update_config.x-canary.on_timeout", "pause by default"),
    supported("services.*.deploy.rollback_config"),
    supported("services.*.deploy.rollback_config.parallelism"),
    supported("services.*.deploy.rollback_config.delay"),
    supported("services.*.deploy.rollback_config.failure_action"),
    supported("services.*.deploy.rollback_config.monitor"),
    supported("services.*.deploy.rollback_config.max_failure_ratio"),
    supported("services.*.deploy.rollback_config.order"),
    supported_with_note("services.*.deploy.rollback_config.x-ready-timeout", "2m by default"),
    supported("services.*.deploy.resources"),
    supported("services.*.deploy.resources.limits"),
    supported("services.*.deploy.resources.limits.cpus"),
    supported("services.*.deploy.resources.limits.memory"),
    supported("services.*.deploy.resources.limits.pids"),
    supported("services.*.deploy.resources.reservations"),
    supported("services.*.deploy.resources.reservations.cpus"),
    supported("services.*.deploy.resources.reservations.memory"),
    supported("services.*.deploy.resources.reservations.generic_resources"),
    supported(
        "services.*.deploy.resources.reservations.generic_resources.[].discrete_resource_spec",
    ),
    supported(
        "services.*.deploy.resources.reservations.generic_resources.[].discrete_resource_spec.kind",
    ),
    supported(
        "services.*.deploy.resources.reservations.generic_resources.[].discrete_resource_spec.\
         value",
    ),
    supported_with_note("services.*.deploy.resources.reservations.devices", "equivalent to gpus"),
    supported_with_note(
        "services.*.deploy.resources.reservations.devices.[].capabilities",
        "GPU capabilities such as gpu or compute; the vendor's CDI specification provides all \
         of them",
    ),
    supported_with_note(
        "services.*.deploy.resources.reservations.devices.[].count",
        "a number or all (the default)",
    ),
    supported("services.*.deploy.resources.reservations.devices.[].device_ids"),
    supported_with_note(
        "services.*.deploy.resources.reservations.devices.[].driver",
        "nvidia, amd or cdi",
    ),
    ignored(
        "services.*.deploy.resources.reservations.devices.[].options",
        "CDI devices have no options",
    ),
    supported("services.*.deploy.restart_policy"),
    supported_with_note("services.*.deploy.restart_policy.condition", "any, on-failure or none"),
    supported("services.*.deploy.restart_policy.delay"),
    supported("services.*.deploy.restart_policy.max_attempts"),
    supported("services.*.deploy.restart_policy.window"),
    supported("services.*.deploy.placement"),
    supported("services.*.deploy.placement.constraints"),
    supported("services.*.deploy.placement.preferences"),
    supported("services.*.deploy.placement.preferences.[].spread"),
    supported("services.*.deploy.placement.max_replicas_per_node"),
    supported_with_note(
        "services.*.deploy.x-schedule",
        "cron schedule, such as \"30 2 * * *\"; a scheduled service runs as a job unless \
         deploy.mode is set",
    ),
    supported("services.*.deploy.x-schedule.cron"),
    supported_with_note(
        "services.*.deploy.x-schedule.timezone",
        "such as Europe/Berlin; UTC by default",
    ),
    supported_with_note("services.*.deploy.x-schedule.concurrency", "forbid, allow or replace"),
    supported_with_note(
        "services.*.deploy.x-schedule.history",
        "number of finished runs to retain",
    ),
    supported_with_note(
        "services.*.deploy.x-schedule.timeout",
        "time after which a run is stopped and fails; no limit by default",
    ),
    supported_with_note(
        "services.*.deploy.x-singleton",
        "runs at most one instance at a time, even during a network partition",
    ),
    supported_with_note(
        "services.*.x-auto-update",
        "updates the image automatically: digest, a version range, or a map",
    ),
    supported_with_note("services.*.x-auto-update.semver", "such as ^1.2; the digest by default"),
    supported_with_note("services.*.x-auto-update.interval", "5m by default"),
    supported_with_note("services.*.deploy.x-auto-update", "same as x-auto-update of the service"),
    supported("services.*.deploy.x-auto-update.semver"),
    supported("services.*.deploy.x-auto-update.interval"),
    supported_with_note(
        "services.*.deploy.x-autoscale",
        "scales the number of replicas based on load",
    ),
    supported_with_note("services.*.deploy.x-autoscale.min", "0 lets a service with a route sleep"),
    supported("services.*.deploy.x-autoscale.max"),
    supported_with_note("services.*.deploy.x-autoscale.cpu", "such as 70%"),
    supported_with_note("services.*.deploy.x-autoscale.rps", "requests per second and task"),
    supported("services.*.deploy.x-autoscale.cooldown"),
    supported_with_note("services.*.deploy.x-autoscale.idle", "time until the service sleeps"),
    supported_with_note(
        "services.*.deploy.x-docker-socket",
        "API access level for a service that mounts /var/run/docker.sock: full, read-only or off; \
         a mount with :ro is read-only by default",
    ),
    supported_with_note(
        "services.*.deploy.x-priority",
        "services with a higher priority are allocated resources first; 0 by default",
    ),
];
