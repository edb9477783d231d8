//! The directory of a fixture. Jobs and snapshots store absolute paths, so it is the same for all users and all runs.
//!
//! One test has the directory at a time. It is removed even if that test is killed, because no other user could remove it.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use weir_integration_tests::cluster::binary_path;

use super::{repository, run, sorted};

/// Waits for the end of its input. The arguments are the program `weir` and the directory.
const CLEAN_UP: &str = r#"read -r _; WEIR_DIR="$1/cluster" "$0" cluster stop; rm -rf "$1""#;

/// The exclusive use of a fixture's directory.
pub(crate) struct Place {
    directory: String,
    cleaner: Child,
}

impl Place {
    /// Waits until no other test uses the directory, and creates it empty.
    pub(crate) fn claim(name: &str) -> Self {
        let directory = format!("/tmp/weir-released-{name}");
        let lock = lock(&format!("{directory}.lock"));
        let _absent = fs::remove_dir_all(&directory);
        fs::create_dir(&directory).unwrap_or_else(|error| panic!("{directory} must be removed by its owner: {error}"));
        let mut cleaner = Command::new("sh");
        cleaner.args(["-c", CLEAN_UP]).arg(binary_path("weir")).arg(&directory);
        // The cleaner inherits the lock to keep it until the directory is gone. Its own group shields it from Ctrl-C.
        cleaner.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(lock).process_group(0);
        Self { directory, cleaner: cleaner.spawn().expect("a shell") }
    }

    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    /// Writes a file atomically, because a job may monitor its directory. Returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.path(name);
        fs::create_dir_all(Path::new(&path).parent().expect("a parent")).expect("a directory");
        fs::write(self.path("new"), text).expect("a file");
        fs::rename(self.path("new"), &path).expect("a new name");
        path
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("a text file")
    }

    /// Returns the names of all files below a directory, relative to the place.
    pub(crate) fn files(&self, directory: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(directory)).into_iter().flatten().flatten();
        sorted(entries.flat_map(|entry| {
            let name = format!("{directory}/{}", entry.file_name().display());
            if entry.path().is_dir() { self.files(&name) } else { vec![name] }
        }))
    }

    /// Returns a command that runs a script in the directory.
    pub(crate) fn shell(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&self.directory);
        command
    }

    /// Archives the directory, in which no server may be running.
    pub(crate) fn pack(&self, archive: &Path) {
        run(&mut self.shell("rm -rf cluster/log"));
        for local_path in [repository(), &binary_path("")] {
            run(self.shell(r#"! grep -rlF "$LOCAL_PATH" ."#).env("LOCAL_PATH", local_path));
        }
        // Sources compare modification times, of which tar's default format drops the fractions.
        let script = r#"tar --format=posix --owner=0 --group=0 -I 'gzip -9' -cf "$ARCHIVE" ."#;
        run(self.shell(script).env("ARCHIVE", archive));
    }

    pub(crate) fn unpack(&self, archive: &Path) {
        eprintln!("resuming {}", archive.display());
        run(Command::new("tar").args(["-C", &self.directory, "-xzf"]).arg(archive));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(logs) = self.shell("tail -n 40 cluster/log/*.log cluster/log/*.out").output()
        {
            eprintln!("{}", String::from_utf8_lossy(&logs.stdout));
        }
        // Waiting closes the cleaner's input.
        let _cleaned = self.cleaner.wait();
    }
}

/// Locks a file that may belong to another user, which needs only the permission to read it.
fn lock(path: &str) -> File {
    if let Ok(created) = File::create_new(path) {
        created.set_permissions(Permissions::from_mode(0o644)).expect("a file of this user");
    }
    let file = File::open(path).expect("a lock file");
    file.lock().expect("a lock");
    file
}
