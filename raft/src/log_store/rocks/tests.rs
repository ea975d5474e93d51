//! The engine on an ext4 that fails under it.

use super::*;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

const MOUNT: &str = "mount -o loop,errors=remount-ro image disk";
/// `EXT4_IOC_SHUTDOWN` without a flush of the journal, and an error that the kernel finds.
const ABORTS: [&str; 2] = [
    r#"perl -e 'open(F, "<", "disk"); $flag = pack("L", 2); ioctl(F, 0x8004587D, $flag) or die'"#,
    "echo 1 >/sys/fs/ext4/$(basename $(findmnt -n -o SOURCE $PWD/disk))/trigger_fs_error",
];
const REPLICA: ReplicaId = ReplicaId(1);

/// A file system in the mount namespace of a shell, which ends with its input.
struct Ext4 {
    shell: Child,
    folder: tempfile::TempDir,
}

impl Ext4 {
    fn mounted() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh"]).current_dir(folder.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut disk = Self { shell: command.spawn().expect("unshare starts"), folder };
        let create = format!("mkdir disk && truncate -s 2G image && mkfs.ext4 -q -E lazy_journal_init=1 image && {MOUNT}");
        assert!(disk.run(&create), "cannot mount an ext4 image on a loop device");
        disk
    }

    fn run(&mut self, command: &str) -> bool {
        let mut status = String::new();
        writeln!(self.shell.stdin.as_mut().unwrap(), "{command}; echo $?").is_ok()
            && BufReader::new(self.shell.stdout.as_mut().unwrap()).read_line(&mut status).is_ok()
            && status == "0\n"
    }

    fn path(&self) -> PathBuf {
        format!("/proc/{}/root{}/disk", self.shell.id(), self.folder.path().canonicalize().unwrap().display()).into()
    }

    /// A process that another test is starting holds our files open for a moment.
    fn remount(&mut self) {
        assert!((0..50).any(|_| self.run("umount disk || ! sleep 0.1")) && self.run(MOUNT));
    }
}

impl Drop for Ext4 {
    fn drop(&mut self) {
        let _ended = self.shell.wait();
    }
}

fn append(engine: &RocksEngine, index: u64) -> io::Result<()> {
    engine.write(&[LogOp::PutEntry { replica: REPLICA, index, value: vec![7; 3000].into() }], true)
}

#[test]
#[ignore = "needs loop devices"]
fn pitfall_17_a_sync_that_succeeds_beside_an_aborted_journal_is_a_failed_write() {
    for abort in ABORTS {
        let mut disk = Ext4::mounted();
        // The log lies elsewhere, so that its sync succeeds every time.
        let elsewhere = tempfile::tempdir().unwrap();
        let mut engine = RocksEngine::open(elsewhere.path(), RocksOptions::default()).unwrap();
        engine.journal = Journal::of(&disk.path()).unwrap();
        append(&engine, 0).unwrap();
        assert!(disk.run(abort));
        let error = append(&engine, 1).unwrap_err().to_string();
        assert!(error.contains("failed during a sync"), "{error}");
    }
}

#[test]
#[ignore = "needs loop devices"]
fn pitfall_17_what_was_acknowledged_while_the_journal_aborted_is_there() {
    let mut disk = Ext4::mounted();
    for abort in ABORTS.iter().cycle().take(10) {
        let folders: Vec<_> = (0..8).map(|log| disk.path().join(format!("log-{log}"))).collect();
        let open = |folder: &PathBuf| RocksEngine::open(folder, RocksOptions::default()).unwrap();
        let engines: Vec<_> = folders.iter().map(open).collect();
        let acknowledged: Vec<_> = std::thread::scope(|scope| {
            let write = |engine| scope.spawn(move || (0..2000).take_while(|index| append(&engine, *index).is_ok()).last());
            let writers: Vec<_> = engines.into_iter().map(write).collect();
            assert!(disk.run(&format!("sleep 0.02; {abort}")));
            writers.into_iter().map(|writer| writer.join().unwrap()).collect()
        });
        disk.remount();
        for (folder, acknowledged) in folders.iter().zip(acknowledged) {
            let found = open(folder).last_index(REPLICA).unwrap();
            assert!(found >= acknowledged, "{acknowledged:?} was acknowledged, the log ends at {found:?}: {abort}");
            std::fs::remove_dir_all(folder).unwrap();
        }
    }
}
