//! Operating system limits on the process: open files, core dumps and memory.
//!
//! Every client connection uses a file descriptor. The usual soft limit of 1,024 exists for programs that use
//! `select`, so weir raises it to the hard limit.

mod cgroup;

use std::io;
use std::path::Path;
use std::sync::LazyLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::cgroup::Cgroups;

static CGROUPS: LazyLock<Cgroups> = LazyLock::new(|| Cgroups::locate(read));

/// `OPEN_MAX` of macOS. Its hard limit on open files is "unlimited", but its kernel has a limit of at least this.
const OPEN_MAX: u64 = 10_240;

/// Raises the soft limit on open files to the hard limit, or to at least 10,240 without one, as on macOS.
/// Returns the new limit, or `None` if unlimited.
pub fn raise_open_files() -> io::Result<Option<u64>> {
    let limit = getrlimit(Resource::Nofile);
    let current = Some(wanted_open_files(limit));
    if current != limit.current {
        setrlimit(Resource::Nofile, Rlimit { current, ..limit })?;
    }
    Ok(getrlimit(Resource::Nofile).current)
}

fn wanted_open_files(limit: Rlimit) -> u64 {
    limit.maximum.unwrap_or_else(|| limit.current.unwrap_or_default().max(OPEN_MAX))
}

/// Disables core dumps, and on Linux debugger attachment except by root, because the process's memory holds its
/// clients' tokens.
pub fn forbid_core_dumps() -> io::Result<()> {
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    // The limit is not enforced if `core_pattern` pipes dumps to a program.
    #[cfg(target_os = "linux")]
    rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable)?;
    Ok(())
}

/// The lowest memory limit in bytes of the process's cgroup and its ancestors; `None` if there is no limit.
/// Only Linux has cgroups.
pub fn memory() -> Option<u64> {
    CGROUPS.memory_limit(read)
}

fn read(path: &Path) -> Option<String> {
    std::fs::read_to_string(path).ok()
}

/// The bytes of socket memory that count against [`memory`].
pub fn socket_memory() -> Option<u64> {
    CGROUPS.socket_bytes(read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn core_dumps_can_be_disabled() {
        forbid_core_dumps().unwrap();
        assert_eq!(getrlimit(Resource::Core), Rlimit { current: Some(0), maximum: Some(0) });
        #[cfg(target_os = "linux")]
        assert_eq!(
            rustix::process::dumpable_behavior().unwrap(),
            rustix::process::DumpableBehavior::NotDumpable
        );
        forbid_core_dumps().unwrap();
    }

    #[test]
    fn without_a_hard_limit_the_soft_limit_is_finite_and_a_higher_one_stays() {
        let wanted = [Some(256), Some(65_536), None]
            .map(|current| wanted_open_files(Rlimit { current, maximum: None }));
        assert_eq!(wanted, [10_240, 65_536, 10_240]);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn soft_limit_is_raised_to_hard_limit() {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        // The other tests of this process need their files meanwhile.
        let low = Rlimit { current: maximum.map(|files| files - 1), maximum };
        setrlimit(Resource::Nofile, low).unwrap();
        assert_eq!(raise_open_files().unwrap(), maximum);
        assert_eq!(getrlimit(Resource::Nofile).current, maximum);
        assert_eq!(raise_open_files().unwrap(), maximum, "raising the limit is idempotent");
    }
}
