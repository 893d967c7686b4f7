//! Compiles the C code that must run before the Rust runtime starts, and derives the build id and the commit.

use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

/// The source paths that are hashed into the build id. A change to any of them rebuilds this crate anyway, so the build
/// id causes no extra rebuilds.
const SOURCE_PATHS: [&str; 20] = [
    "../../Cargo.lock",
    "../bench/src",
    "../chaos/src",
    "../checker/src",
    "../client/src",
    "../command-io/src",
    "../commands/src",
    "../command-connection/src",
    "../consensus/src",
    "../frontend/src",
    "../json/src",
    "../local-cluster/src",
    "../os/src",
    "../platform/src",
    "../proto/src",
    "../reaper/src",
    "../redis-semantics/src",
    "../redis-copy/src",
    "../state-machine/src",
    "src",
];
const FNV_OFFSET: u32 = 0x811c_9dc5;
const FNV_PRIME: u32 = 0x0100_0193;

fn main() -> io::Result<()> {
    let mut startup = cc::Build::new();
    if env::var_os("CARGO_FEATURE_POSIX_FALLBACKS").is_some() {
        startup.define("POSIX_FALLBACKS", None);
    }
    let is_static = env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|features| features.contains("crt-static"));
    if is_static {
        startup.define("STATIC_LIBC", None);
    }
    // Link the object file directly, because the linker drops a library that nothing references.
    for object in startup.file("src/startup.c").compile_intermediates() {
        println!("cargo:rustc-link-arg-bins={}", object.display());
    }
    // The object comes after the C library, and GNU ld, which Rust uses for arm64, does not search an archive twice.
    if is_static {
        println!("cargo:rustc-link-arg-bins=-l:libc.a");
    }
    let mut hash = FNV_OFFSET;
    for source in SOURCE_PATHS {
        println!("cargo:rerun-if-changed={source}");
        hash = hash_sources(hash, Path::new(source))?;
    }
    println!("cargo:rustc-env=SOURCE_HASH={hash:08x}");
    println!("cargo:rerun-if-env-changed=LEASEHOLD_COMMIT");
    let commit = env::var("LEASEHOLD_COMMIT").ok().or_else(checked_out_commit);
    let commit = commit.filter(|commit| !commit.is_empty() && commit.bytes().all(|byte| byte.is_ascii_hexdigit()));
    println!("cargo:rustc-env=SOURCE_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    Ok(())
}

fn checked_out_commit() -> Option<String> {
    // Without `--git-dir`, sources unpacked inside another repository would report its commit.
    let rev_parse = |args: [&str; 2]| {
        let output = Command::new("git").args(["--git-dir=../../.git", "rev-parse"]).args(args).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    // The reflog grows whenever HEAD moves. Cargo would treat a missing file as changed on every build.
    if let Some(reflog) = rev_parse(["--git-path", "logs/HEAD"]).filter(|path| Path::new(path).exists()) {
        println!("cargo:rerun-if-changed={reflog}");
    }
    rev_parse(["--short=10", "HEAD"])
}

/// FNV-1a over the file contents, so that the same sources have the same id with every compiler, target and path.
fn hash_sources(hash: u32, path: &Path) -> io::Result<u32> {
    if path.is_dir() {
        let mut paths = fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        paths.iter().try_fold(hash, |hash, path| hash_sources(hash, path))
    } else if path.is_file() && path.extension().is_some_and(|extension| extension == "rs" || extension == "lock") {
        Ok(fs::read(path)?.into_iter().fold(hash, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(FNV_PRIME)))
    } else {
        Ok(hash)
    }
}
