//! Checks that `src/generated` is up to date with the .proto files.

use std::path::Path;

#[path = "../src/bin/generate/checksums.rs"]
mod checksums;

#[test]
fn generated_code_is_up_to_date() {
    let crate_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    let recorded = std::fs::read_to_string(crate_dir.join("src/generated/made-from")).expect("the file is checked in");
    assert_eq!(
        checksums::manifest(crate_dir).expect("sources are readable"),
        recorded,
        "proto/ or src/generated has changed; to regenerate: cargo run -p leasehold-proto --features generate"
    );
}
