//! Support code for the differential test of the Redis API.

pub(crate) mod fixed_commands;
pub(crate) mod generate;
pub(crate) mod known_differences;
pub(crate) mod lock_views;
pub(crate) mod scripts;
