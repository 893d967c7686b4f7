#![no_main]

leasehold_fuzz::fuzz_main!(leasehold_frontend::fuzzing::TARGETS, "dapr_bodies");
