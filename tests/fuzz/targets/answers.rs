#![no_main]

leasehold_fuzz::fuzz_main!(leasehold_client::fuzzing::TARGETS, "answers");
