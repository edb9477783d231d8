//! Disks for test hosts: small file systems on loop devices that outlive their containers. A test can fill them, or
//! throttle them for the processes of one host.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate, major, minor, stat};
use rustix::io::Errno;

use super::Hosts;

/// The disk capacity in bytes. The backing file is sparse.
const SIZE: u64 = 4 << 30;
/// The name of the file that fills a disk.
const BALLAST: &str = "ballast";

/// A dedicated file system, unmounted on drop.
#[derive(Debug)]
pub(super) struct Disk {
    path: PathBuf,
}

impl Disk {
    /// Creates a world-writable disk in `directory`. Returns `None` if loop devices are unavailable.
    pub(super) fn make(directory: &Path, name: &str) -> Option<Self> {
        let image = directory.join(format!("{name}.disk"));
        let path = directory.join(format!("{name}-disk"));
        File::create(&image).and_then(|file| file.set_len(SIZE)).expect("a sparse file");
        std::fs::create_dir(&path).expect("a directory");
        // Machine crashes are not tested here, so no journal is needed.
        let format = ["-q", "-F", "-m", "0", "-O", "^has_journal", "-E", "nodiscard"];
        let made = Command::new("mkfs.ext4").args(format).arg(&image).status().is_ok_and(|status| status.success());
        if !made || !Command::new("mount").args(["-o", "loop"]).args([&image, &path]).status().ok()?.success() {
            return None;
        }
        let disk = Self { path };
        std::fs::set_permissions(&disk.path, Permissions::from_mode(0o777)).expect("one's own directory");
        Some(disk)
    }

    /// Returns the mount point.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Allocates all free space.
    fn fill(&self) {
        let ballast = self.path.join(BALLAST);
        let ballast = File::options().create(true).truncate(false).write(true).open(ballast).expect("a file");
        let mut at = 0;
        let mut size = SIZE;
        while size > 512 {
            match fallocate(&ballast, FallocateFlags::empty(), at, size) {
                Ok(()) => at += size,
                Err(Errno::NOSPC) => size /= 2,
                Err(error) => panic!("the disk cannot be filled: {error}"),
            }
        }
    }

    /// Releases the space that `fill` allocated.
    fn free_up(&self) {
        let _was_full = std::fs::remove_file(self.path.join(BALLAST));
    }

    /// Returns the device number as `major:minor`.
    fn device(&self) -> String {
        let device = stat(&self.path).expect("a directory").st_dev;
        format!("{}:{}", major(device), minor(device))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // A lazy unmount completes once the disk is no longer in use.
        let _gone = Command::new("umount").args(["--lazy"]).arg(&self.path).status();
    }
}

impl Hosts {
    /// Returns whether hosts have dedicated disks, which requires loop devices.
    pub fn have_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    /// Fills a host's disk, or the `snapshots` disk.
    pub fn fill_disk(&self, disk: &str) {
        self.disks[disk].fill();
    }

    /// Releases the space that `fill_disk` allocated.
    pub fn free_disk(&self, disk: &str) {
        self.disks[disk].free_up();
    }

    /// Limits a host's write rate to a disk. `None` removes the limit, as does restarting the host.
    pub async fn throttle_disk(&self, host: &str, disk: &str, bytes_per_second: Option<u64>) {
        let device = self.disks[disk].device();
        let group = self.control_group(host).await;
        let (file, limit) = match group.join("io.max") {
            file if file.exists() => {
                let limit = bytes_per_second.map_or_else(|| "max".to_owned(), |limit| limit.to_string());
                (file, format!("{device} wbps={limit}"))
            }
            _ => {
                let file = group.join("blkio.throttle.write_bps_device");
                (file, format!("{device} {}", bytes_per_second.unwrap_or_default()))
            }
        };
        std::fs::write(&file, limit).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    /// How long a process of a host takes to make 64 KiB durable on a disk.
    pub async fn disk_latency(&self, host: &str, disk: &str) -> Duration {
        let probe = self.disks[disk].path().join("probe");
        let group = self.control_group(host).await.join("cgroup.procs");
        let write = r#"echo $$ > "$1" && exec dd if=/dev/zero of="$2" bs=64k count=1 conv=fsync status=none"#;
        let begun = Instant::now();
        let ran = tokio::process::Command::new("sh").args(["-c", write, "sh"]).args([&group, &probe]).output().await;
        let ran = ran.expect("a shell");
        assert!(ran.status.success(), "{host} on {disk}: {}", String::from_utf8_lossy(&ran.stderr));
        let took = begun.elapsed();
        std::fs::remove_file(&probe).expect("one's own file");
        took
    }

    /// Returns the cgroup directory that controls a host's disk I/O.
    async fn control_group(&self, host: &str) -> PathBuf {
        let pid = self.pid(host).await;
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).expect("a process that runs");
        let of = |controllers: &str, root: &str| {
            let line = groups.lines().find_map(|line| line.split_once(':')?.1.strip_prefix(controllers))?;
            Some(PathBuf::from(format!("{root}{line}")))
        };
        let group = of("blkio:", "/sys/fs/cgroup/blkio").or_else(|| of(":", "/sys/fs/cgroup"));
        group.unwrap_or_else(|| panic!("{host} is in no control group:\n{groups}"))
    }
}
