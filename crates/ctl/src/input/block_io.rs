//! Flags for per-device block I/O weights and limits.

use anyhow::{Context, Result};
use clap::Args;
use swarm_api::CgroupOptions;
use swarm_api::text::size::parse_ram;
use swarm_docker_types::container::{BlockIo, ThrottleDevice, WeightDevice};
use swarm_docker_types::non_empty;

// Per-device block I/O weights and limits of a container or task.
#[derive(Args, Debug, Default, PartialEq)]
pub struct BlockIoFlags {
    /// Block I/O relative weight on a device (10 to 1000; repeatable)
    #[arg(long, value_name = "DEVICE:WEIGHT", value_parser = parse_weight)]
    blkio_weight_device: Vec<(String, u16)>,
    /// Limit the bytes read per second from a device (repeatable)
    #[arg(long, value_name = "DEVICE:SIZE", value_parser = parse_bytes)]
    device_read_bps: Vec<(String, u64)>,
    /// Limit the bytes written per second to a device (repeatable)
    #[arg(long, value_name = "DEVICE:SIZE", value_parser = parse_bytes)]
    device_write_bps: Vec<(String, u64)>,
    /// Limit the read operations per second on a device (repeatable)
    #[arg(long, value_name = "DEVICE:N", value_parser = parse_operations)]
    device_read_iops: Vec<(String, u64)>,
    /// Limit the write operations per second on a device (repeatable)
    #[arg(long, value_name = "DEVICE:N", value_parser = parse_operations)]
    device_write_iops: Vec<(String, u64)>,
}

impl BlockIoFlags {
    /// Converts the flags.
    pub fn to_block_io(&self) -> BlockIo {
        let weights = self.blkio_weight_device.iter().cloned();
        let weights = weights.map(|(path, weight)| WeightDevice { path, weight });
        BlockIo {
            weights: non_empty::<Vec<_>>(weights.collect()),
            read_bps: throttle_devices(&self.device_read_bps),
            write_bps: throttle_devices(&self.device_write_bps),
            read_iops: throttle_devices(&self.device_read_iops),
            write_iops: throttle_devices(&self.device_write_iops),
        }
    }

    /// Applies the flags to the options of a service. A value of 0 removes the limit.
    pub fn apply(&self, options: &mut CgroupOptions) {
        for (path, weight) in &self.blkio_weight_device {
            options.blkio_device(path).weight = (*weight).into();
        }
        for (path, rate) in &self.device_read_bps {
            options.blkio_device(path).read_bps = *rate;
        }
        for (path, rate) in &self.device_write_bps {
            options.blkio_device(path).write_bps = *rate;
        }
        for (path, rate) in &self.device_read_iops {
            options.blkio_device(path).read_iops = *rate;
        }
        for (path, rate) in &self.device_write_iops {
            options.blkio_device(path).write_iops = *rate;
        }
    }
}

fn throttle_devices(flags: &[(String, u64)]) -> Option<Vec<ThrottleDevice>> {
    let devices = flags.iter().cloned().map(|(path, rate)| ThrottleDevice { path, rate });
    non_empty::<Vec<_>>(devices.collect())
}

fn split(text: &str) -> Result<(String, &str)> {
    let (path, value) = text.rsplit_once(':').context("expected DEVICE:VALUE")?;
    Ok((path.to_owned(), value))
}

fn parse_weight(text: &str) -> Result<(String, u16)> {
    let (path, weight) = split(text)?;
    Ok((path, weight.parse()?))
}

fn parse_bytes(text: &str) -> Result<(String, u64)> {
    let (path, size) = split(text)?;
    Ok((path, parse_ram(size)?.try_into()?))
}

fn parse_operations(text: &str) -> Result<(String, u64)> {
    let (path, rate) = split(text)?;
    Ok((path, rate.parse()?))
}
