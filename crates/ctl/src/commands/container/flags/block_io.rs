//! Flags for per-device block I/O weights and limits.

use anyhow::{Context, Result};
use clap::Args;
use swarm_api::size::parse_ram;
use swarm_docker_types::container::{BlockIo, ThrottleDevice, WeightDevice};
use swarm_docker_types::non_empty;

/// Per-device block I/O weights and limits of a new container.
#[derive(Args, Debug)]
pub struct BlockIoFlags {
    /// Block I/O relative weight on a device (10 to 1000; repeatable)
    #[arg(long, value_name = "DEVICE:WEIGHT", value_parser = parse_weight)]
    blkio_weight_device: Vec<WeightDevice>,
    /// Limit the bytes read per second from a device (repeatable)
    #[arg(long, value_name = "DEVICE:SIZE", value_parser = parse_bytes)]
    device_read_bps: Vec<ThrottleDevice>,
    /// Limit the bytes written per second to a device (repeatable)
    #[arg(long, value_name = "DEVICE:SIZE", value_parser = parse_bytes)]
    device_write_bps: Vec<ThrottleDevice>,
    /// Limit the read operations per second on a device (repeatable)
    #[arg(long, value_name = "DEVICE:N", value_parser = parse_operations)]
    device_read_iops: Vec<ThrottleDevice>,
    /// Limit the write operations per second on a device (repeatable)
    #[arg(long, value_name = "DEVICE:N", value_parser = parse_operations)]
    device_write_iops: Vec<ThrottleDevice>,
}

impl BlockIoFlags {
    /// Converts the flags.
    pub fn to_block_io(&self) -> BlockIo {
        BlockIo {
            weights: non_empty(self.blkio_weight_device.clone()),
            read_bps: non_empty(self.device_read_bps.clone()),
            write_bps: non_empty(self.device_write_bps.clone()),
            read_iops: non_empty(self.device_read_iops.clone()),
            write_iops: non_empty(self.device_write_iops.clone()),
        }
    }
}

fn split(text: &str) -> Result<(String, &str)> {
    let (path, value) = text.rsplit_once(':').context("expected DEVICE:VALUE")?;
    Ok((path.to_owned(), value))
}

fn parse_weight(text: &str) -> Result<WeightDevice> {
    let (path, weight) = split(text)?;
    Ok(WeightDevice { path, weight: weight.parse()? })
}

fn parse_bytes(text: &str) -> Result<ThrottleDevice> {
    let (path, size) = split(text)?;
    Ok(ThrottleDevice { path, rate: parse_ram(size)?.try_into()? })
}

fn parse_operations(text: &str) -> Result<ThrottleDevice> {
    let (path, rate) = split(text)?;
    Ok(ThrottleDevice { path, rate: rate.parse()? })
}
