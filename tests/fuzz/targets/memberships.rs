#![no_main]

leasehold_fuzz::fuzz_main!(leasehold_consensus::fuzzing::TARGETS, "memberships");
