#![no_main]

leasehold_fuzz::fuzz_main!(leasehold_fuzz::state_machine::TARGETS, "apply_drawn");
