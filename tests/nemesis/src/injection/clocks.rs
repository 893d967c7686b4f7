//! Clock faults.

use anyhow::Result;
use rand::RngExt;
use rand::rngs::StdRng;

use super::super::fault::NemesisFault;
use super::super::testbed::Testbed;

const WALL_CLOCK_JUMP_S: i64 = 3_600;
/// The clock drift that Leasehold tolerates by default, in parts per million.
const DRIFT_MAX_PPM: i64 = 1_000;

pub(super) fn inject(
    testbed: &mut Testbed,
    fault: NemesisFault,
    id: u64,
    random: &mut StdRng,
    notes: &mut Vec<String>,
) -> Result<()> {
    let forward = random.random::<bool>();
    let sign = if forward { 1 } else { -1 };
    notes.push(if forward { "forward" } else { "back" }.to_owned());
    match fault {
        NemesisFault::ClockRate => testbed.set_clock(id, sign * DRIFT_MAX_PPM, 0),
        _ => testbed.set_clock(id, 0, sign * WALL_CLOCK_JUMP_S),
    }
}

/// Moves the wall clock alternately forward and back, on every fifth tick.
pub(super) fn strobe_wall_clock(testbed: &mut Testbed, id: u64, ticks: u64) -> Result<()> {
    if !ticks.is_multiple_of(5) {
        return Ok(());
    }
    let sign = if ticks.is_multiple_of(10) { 1 } else { -1 };
    testbed.set_clock(id, 0, sign * WALL_CLOCK_JUMP_S)
}
