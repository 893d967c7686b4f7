#![no_main]

leasehold_fuzz::fuzz_main!(leasehold_fuzz::dumps::TARGETS, "dumps");
