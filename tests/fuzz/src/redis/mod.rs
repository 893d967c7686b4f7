//! Fuzz targets for Redis protocol frames and scripts.

mod frames;
mod scripts;

use crate::replay::Target;

pub const TARGETS: &[Target] =
    &[("redis_frames", frames::run, frames::seeds), ("redis_scripts", scripts::run, scripts::seeds)];
