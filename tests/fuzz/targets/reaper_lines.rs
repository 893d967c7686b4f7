#![no_main]

leasehold_fuzz::fuzz_main!(leasehold::fuzzing::TARGETS, "reaper_lines");
