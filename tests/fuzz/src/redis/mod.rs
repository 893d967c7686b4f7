//! Fuzz targets for Redis protocol frames and scripts.

mod frames;
mod scripts;

use crate::replay::FuzzTarget;

pub const TARGETS: &[FuzzTarget] =
    &[("redis_frames", frames::run, frames::seeds), ("redis_scripts", scripts::run, scripts::seeds)];
