//! Per-device block I/O weights and limits in `HostConfig`.

use swarm_docker_types::container::{BlockIo, ThrottleDevice, WeightDevice};
use swarm_docker_types::non_empty;
use swarm_engine::{DeviceLimit, LimitKind};

/// Each kind of limit, with the feature and the setting that Docker's warning names.
const KINDS: [(LimitKind, &str, &str); 5] = [
    (LimitKind::Weight, "Block I/O weight_device", "Weight-device"),
    (LimitKind::ReadBps, "BPS Block I/O read limit", "Block I/O BPS read limit"),
    (LimitKind::WriteBps, "BPS Block I/O write limit", "Block I/O BPS write limit"),
    (LimitKind::ReadIops, "IOPS Block read limit", "Block I/O IOPS read limit"),
    (LimitKind::WriteIops, "IOPS Block write limit", "Block I/O IOPS write limit"),
];

pub(super) fn parse(request: &BlockIo) -> Vec<DeviceLimit> {
    let mut limits = Vec::new();
    for WeightDevice { path, weight } in request.weights.iter().flatten() {
        let value = u64::from(*weight);
        limits.push(DeviceLimit { kind: LimitKind::Weight, path: path.into(), value });
    }

    for (kind, devices) in [
        (LimitKind::ReadBps, &request.read_bps),
        (LimitKind::WriteBps, &request.write_bps),
        (LimitKind::ReadIops, &request.read_iops),
        (LimitKind::WriteIops, &request.write_iops),
    ] {
        for ThrottleDevice { path, rate } in devices.iter().flatten() {
            limits.push(DeviceLimit { kind, path: path.into(), value: *rate });
        }
    }
    limits
}

/// Removes the limits that the kernel does not support, and returns a warning for each kind.
pub fn discard_unsupported(limits: &mut Vec<DeviceLimit>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (kind, feature, setting) in KINDS {
        if limits.iter().any(|limit| limit.kind == kind) && !kind.is_supported() {
            limits.retain(|limit| limit.kind != kind);
            warnings.push(format!(
                "Your kernel does not support {feature} or the cgroup is not mounted. {setting} \
                 discarded."
            ));
        }
    }
    warnings
}

/// Converts the limits for an inspect response.
pub fn to_docker(limits: &[DeviceLimit]) -> BlockIo {
    let weights =
        limits.iter().filter(|limit| limit.kind == LimitKind::Weight).map(|limit| WeightDevice {
            path: limit.path.to_string_lossy().into_owned(),
            weight: u16::try_from(limit.value).unwrap_or(u16::MAX),
        });

    BlockIo {
        weights: non_empty::<Vec<_>>(weights.collect()),
        read_bps: throttled_devices(limits, LimitKind::ReadBps),
        write_bps: throttled_devices(limits, LimitKind::WriteBps),
        read_iops: throttled_devices(limits, LimitKind::ReadIops),
        write_iops: throttled_devices(limits, LimitKind::WriteIops),
    }
}

fn throttled_devices(limits: &[DeviceLimit], kind: LimitKind) -> Option<Vec<ThrottleDevice>> {
    let devices = limits.iter().filter(|limit| limit.kind == kind).map(|limit| ThrottleDevice {
        path: limit.path.to_string_lossy().into_owned(),
        rate: limit.value,
    });
    non_empty(devices.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn limits_round_trip() {
        let rate = |rate: u64| json!([{"Path": "/dev/sda", "Rate": rate}]);
        let request = json!({
            "BlkioWeightDevice": [{"Path": "/dev/sda", "Weight": 200}],
            "BlkioDeviceReadBps": rate(1), "BlkioDeviceWriteBps": rate(2),
            "BlkioDeviceReadIOps": rate(3), "BlkioDeviceWriteIOps": null,
        });
        let limits = parse(&serde_json::from_value(request.clone()).unwrap());
        assert_eq!(json!(to_docker(&limits)), request);
    }
}
