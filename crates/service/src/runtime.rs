//! Builds small tokio runtimes with explicit thread counts, because several Weir processes may share a few cores.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Runtime};
use weir_types::{Error, Result};

/// Maximum number of `spawn_blocking` threads. DNS lookups also use them, so long-running blocking work must have its
/// own thread.
const BLOCKING_THREADS_MAX: usize = 8;

/// Builds a runtime with `workers` worker threads (at least one), all named `name`.
///
/// # Errors
/// `IO` if the threads cannot be started.
pub fn build(name: &str, workers: usize) -> Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(workers.max(1))
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_name(name)
        .enable_all()
        .build()
        .map_err(|error| Error::io(format!("could not start the {name} runtime"), &error))
}

/// Lowers the calling thread's priority by adding `niceness` to its nice value, which it inherited from the process.
/// Logs a warning if the priority cannot be changed.
pub fn yield_cores(niceness: i32) {
    // On Linux, this affects only the calling thread rather than the whole process.
    if let Err(error) = rustix::process::nice(niceness) {
        tracing::warn!(niceness, %error, "could not lower a thread's priority");
    }
}

/// Allows or disables transparent huge pages for this process and its future children. Does nothing where this is
/// unsupported.
///
/// Allocators request huge pages when allowed. They speed up access to large heaps, but double the footprint of a
/// process that needs only a few megabytes.
pub fn allow_huge_pages(allowed: bool) {
    #[cfg(target_os = "linux")]
    let _chosen = rustix::thread::disable_transparent_huge_pages(!allowed);
    #[cfg(not(target_os = "linux"))]
    let _ = allowed;
}

/// Raises the soft limit on open files to the hard limit, for this process and its children. Shells and service
/// managers set the soft limit to about a thousand for the sake of old programs, while the hard limit is much higher.
pub fn allow_many_files() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, ..limit };
    if raised != limit
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        tracing::warn!(limit = limit.current, %error, "could not raise the limit of open files");
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn a_thread_that_yields_leaves_the_priority_of_others_alone() {
        let before = getpriority_process(None).unwrap();
        let yielding = std::thread::spawn(|| {
            yield_cores(3);
            getpriority_process(None).unwrap()
        });
        assert_eq!(yielding.join().unwrap(), (before + 3).min(19));
        assert_eq!(getpriority_process(None).unwrap(), before);
    }

    #[test]
    fn as_many_files_may_be_open_as_the_system_lets_a_process_open() {
        let maximum = getrlimit(Resource::Nofile).maximum;
        let low = maximum.map_or(1024, |maximum| maximum.min(1024));
        setrlimit(Resource::Nofile, Rlimit { current: Some(low), maximum }).unwrap();
        allow_many_files();
        assert_eq!(getrlimit(Resource::Nofile).current, maximum);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn huge_pages_can_be_done_without() {
        for allowed in [false, true] {
            allow_huge_pages(allowed);
            assert_eq!(rustix::thread::transparent_huge_pages_are_disabled().unwrap(), !allowed);
        }
    }
}
