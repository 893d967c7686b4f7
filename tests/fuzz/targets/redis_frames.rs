#![no_main]

leasehold_fuzz::fuzz_main!(leasehold_fuzz::redis::TARGETS, "redis_frames");
