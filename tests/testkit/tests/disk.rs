//! Tests the loop-mounted test disks. Skipped without root or loop devices.
#![allow(clippy::unwrap_used)]

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use leasehold_testkit::disk::{Disk, remove_leftover_disks, skip_without_disks};

const DISK_BYTES: u64 = 16 << 20;

fn run(program: &str, arguments: &[PathBuf]) {
    assert!(Command::new(program).args(arguments).status().unwrap().success(), "{program}");
}

#[test]
fn power_cut_loses_only_unsynced_data() {
    if skip_without_disks("power_cut_loses_only_unsynced_data").unwrap() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut disk = Disk::create(dir.path(), "a", DISK_BYTES).unwrap();
    let synced = disk.path().join("synced");
    let mut file = File::create(&synced).unwrap();
    file.write_all(b"first").unwrap();
    file.sync_all().unwrap();
    file.write_all(b", second").unwrap();
    drop(file);
    fs::write(disk.path().join("unsynced"), b"third").unwrap();
    disk.power_cycle().unwrap();
    assert_eq!(fs::read_to_string(&synced).unwrap(), "first");
    assert!(!disk.path().join("unsynced").exists());
    // The disk works normally after the power cycle.
    fs::write(&synced, b"fourth").unwrap();
    File::open(&synced).unwrap().sync_all().unwrap();
    disk.power_cycle().unwrap();
    assert_eq!(fs::read_to_string(&synced).unwrap(), "fourth");
}

/// A mount namespace would copy the disks of the other tests too, so a bind mount makes the copy.
#[test]
fn power_cut_names_a_copy_of_the_mount_that_keeps_the_disk_dead() {
    if skip_without_disks("power_cut_names_a_copy_of_the_mount_that_keeps_the_disk_dead").unwrap() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut disk = Disk::create(dir.path(), "copied", DISK_BYTES).unwrap();
    let copy = dir.path().join("copy");
    fs::create_dir(&copy).unwrap();
    run("mount", &["--bind".into(), disk.path(), copy.clone()]);
    let with_copy = disk.power_cycle();
    run("umount", &[copy]);
    let message = with_copy.unwrap_err().to_string();
    assert!(message.contains("a copy of its mount exists"), "{message}");
    disk.restore_power().unwrap();
    fs::write(disk.path().join("file"), b"works").unwrap();
}

#[test]
fn full_disk_rejects_writes_until_space_is_freed() {
    if skip_without_disks("full_disk_rejects_writes_until_space_is_freed").unwrap() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let disk = Disk::create(dir.path(), "full", DISK_BYTES).unwrap();
    disk.fill(0).unwrap();
    let more = fs::write(disk.path().join("more"), vec![1; 1 << 20]);
    assert_eq!(more.unwrap_err().kind(), std::io::ErrorKind::StorageFull);
    // Open file handles must not prevent the space from being freed.
    let open: Vec<File> = fs::read_dir(disk.path())
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.file_type().unwrap().is_file())
        .map(|entry| File::open(entry.path()).unwrap())
        .collect();
    assert!(open.len() > 1, "expected the filler and the written file");
    disk.remove_filler().unwrap();
    fs::write(disk.path().join("more"), vec![1; 1 << 20]).unwrap();
    disk.fill(4 << 20).unwrap();
    assert!(disk.free_bytes().unwrap() <= 4 << 20);
}

#[test]
fn cleanup_removes_only_disks_of_dead_processes() {
    if skip_without_disks("cleanup_removes_only_disks_of_dead_processes").unwrap() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let live = Disk::create(dir.path(), "living", DISK_BYTES).unwrap();
    fs::write(live.path().join("file"), b"here").unwrap();
    // Obtain the pid of a process that has exited and been reaped.
    let mut exited = Command::new("true").stdin(Stdio::null()).spawn().unwrap();
    let pid = exited.id();
    exited.wait().unwrap();
    let dead = dir.path().join(format!("leasehold-disk-{pid}-dead"));
    fs::create_dir_all(dead.join("mount")).unwrap();
    File::create(dead.join("image")).unwrap().set_len(DISK_BYTES).unwrap();
    run("mkfs.ext4", &["-q".into(), "-F".into(), dead.join("image")]);
    run("mount", &["-o".into(), "loop".into(), dead.join("image"), dead.join("mount")]);
    assert!(dead.join("mount/lost+found").exists());

    remove_leftover_disks().unwrap();
    assert!(!dead.exists(), "the stale disk is removed");
    assert_eq!(fs::read(live.path().join("file")).unwrap(), b"here");
    let path = live.path();
    drop(live);
    assert!(!path.exists(), "a dropped disk is removed");
}
