//! Finds the memory limit of the process in the cgroup hierarchy, version 1 or 2.
//!
//! The kernel enforces the limits of all ancestors of a cgroup. Outside a container, as in a systemd slice,
//! the process's own cgroup is not the root of the mount and often has no limit of its own.

use std::path::{Component, Path, PathBuf};

/// Version 1 writes "no limit" as the largest number of pages.
const NO_LIMIT: u64 = 1 << 60;

#[derive(Clone, Copy, Debug)]
enum Version {
    V1,
    V2,
}

/// A mounted hierarchy that can have the memory controller.
#[derive(Debug)]
struct Mount<'a> {
    version: Version,
    /// The cgroup that is visible at `mount_point`.
    root: &'a str,
    mount_point: &'a str,
}

/// The usual mounts, for a process that cannot read `/proc` or whose mounts are hidden.
const DEFAULT_MOUNTS: [Mount<'static>; 2] = [
    Mount { version: Version::V2, root: "/", mount_point: "/sys/fs/cgroup" },
    Mount { version: Version::V1, root: "/", mount_point: "/sys/fs/cgroup/memory" },
];

/// The process's cgroup and its ancestors, in each hierarchy that can have the memory controller.
#[derive(Debug)]
pub(super) struct Cgroups(Vec<(Version, PathBuf)>);

/// `read` returns the content of a file.
impl Cgroups {
    pub(super) fn locate(read: impl Fn(&Path) -> Option<String>) -> Self {
        let memberships = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
        let mountinfo = read(Path::new("/proc/self/mountinfo")).unwrap_or_default();
        let mounts = mountinfo.lines().filter_map(Mount::parse).chain(DEFAULT_MOUNTS);
        let mut cgroups = Vec::new();
        for mount in mounts {
            for directory in mount.directories(&memberships) {
                if !cgroups.iter().any(|(_, known)| *known == directory) {
                    cgroups.push((mount.version, directory));
                }
            }
        }
        Self(cgroups)
    }

    /// The lowest memory limit.
    pub(super) fn memory_limit(&self, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
        self.limiting(read).map(|(limit, _)| limit)
    }

    /// The socket memory that is charged against that limit. Version 1 charges none. A cgroup further up may hold the
    /// sockets of many other processes.
    pub(super) fn socket_bytes(&self, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
        let (_, directory) = self.limiting(&read)?;
        let stat = read(&directory.join("memory.stat"))?;
        stat.lines().find_map(|line| line.strip_prefix("sock "))?.parse().ok()
    }

    /// The innermost cgroup with the lowest limit.
    fn limiting(&self, read: impl Fn(&Path) -> Option<String>) -> Option<(u64, &Path)> {
        let limits = self.0.iter().filter_map(|(version, path)| Some((version.limit(path, &read)?, &**path)));
        limits.min_by_key(|(limit, _)| *limit)
    }
}

impl Version {
    /// The process's cgroup in this hierarchy, from the lines `id:controllers:path` of `/proc/self/cgroup`.
    fn cgroup(self, memberships: &str) -> Option<&str> {
        memberships.lines().find_map(|line| {
            let (_id, rest) = line.split_once(':')?;
            let (controllers, path) = rest.split_once(':')?;
            let is_match = match self {
                Self::V1 => has_memory(controllers),
                Self::V2 => controllers.is_empty(),
            };
            is_match.then_some(path)
        })
    }

    fn limit(self, directory: &Path, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
        let read = |name: &str| read(&directory.join(name)).unwrap_or_default();
        match self {
            Self::V2 => parse_limit(&read("memory.max")),
            Self::V1 => {
                // This statistic includes the ancestors that a container cannot see.
                let stat = read("memory.stat");
                let inherited = stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
                let own = parse_limit(&read("memory.limit_in_bytes"));
                own.into_iter().chain(inherited.and_then(parse_limit)).min()
            }
        }
    }
}

impl<'a> Mount<'a> {
    /// Parses a line of `/proc/self/mountinfo`; see proc_pid_mountinfo(5).
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut filesystem = filesystem.split(' ');
        let version = match filesystem.next()? {
            "cgroup2" => Version::V2,
            "cgroup" if filesystem.nth(1).is_some_and(has_memory) => Version::V1,
            _ => return None,
        };
        let mut fields = mount.split(' ').skip(3);
        Some(Self { version, root: fields.next()?, mount_point: fields.next()? })
    }

    /// The directories of the process's cgroup and of its ancestors in this mount. If the cgroup's path does
    /// not lie under the mount's root, as in some containers, the mount point stands for it.
    fn directories(&self, memberships: &str) -> Vec<PathBuf> {
        let cgroup = self.version.cgroup(memberships).map(Path::new);
        let relative = cgroup
            .and_then(|path| path.strip_prefix(self.root).ok())
            .filter(|path| path.components().all(|part| matches!(part, Component::Normal(_))))
            .unwrap_or(Path::new(""));
        relative.ancestors().map(|ancestor| Path::new(self.mount_point).join(ancestor)).collect()
    }
}

fn has_memory(controllers: &str) -> bool {
    controllers.split(',').any(|controller| controller == "memory")
}

fn parse_limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| *bytes < NO_LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2_MOUNT: &str = "30 24 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";
    const V1_UNLIMITED: &str = "9223372036854771712\n";

    fn reader(files: &[(&str, &str)]) -> impl Fn(&Path) -> Option<String> {
        |path| files.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned())
    }

    fn limit_of(files: &[(&str, &str)]) -> Option<u64> {
        Cgroups::locate(reader(files)).memory_limit(reader(files))
    }

    #[test]
    fn sockets_are_those_of_the_cgroup_that_sets_the_limit() {
        let sockets = |container, service| {
            let files = [
                ("/proc/self/mountinfo", V2_MOUNT),
                ("/proc/self/cgroup", "0::/weir.service\n"),
                ("/sys/fs/cgroup/memory.max", container),
                ("/sys/fs/cgroup/memory.stat", "sock 9000\n"),
                ("/sys/fs/cgroup/weir.service/memory.max", service),
                ("/sys/fs/cgroup/weir.service/memory.stat", "anon 1\nsock_throttled 2\nsock 40\n"),
            ];
            Cgroups::locate(reader(&files)).socket_bytes(reader(&files))
        };
        assert_eq!(sockets("max\n", "1000\n"), Some(40));
        assert_eq!(sockets("1000\n", "1000\n"), Some(40));
        assert_eq!(sockets("1000\n", "max\n"), Some(9_000));
        assert_eq!(sockets("max\n", "max\n"), None);
    }

    #[test]
    fn v2_takes_the_lowest_limit_along_the_path() {
        let limit = |slice, service| {
            limit_of(&[
                ("/proc/self/mountinfo", V2_MOUNT),
                ("/proc/self/cgroup", "0::/system.slice/weir.service\n"),
                ("/sys/fs/cgroup/system.slice/memory.max", slice),
                ("/sys/fs/cgroup/system.slice/weir.service/memory.max", service),
                ("/sys/fs/cgroup/user.slice/memory.max", "1\n"),
            ])
        };
        assert_eq!(limit("1000\n", "max\n"), Some(1_000));
        assert_eq!(limit("1000\n", "2000\n"), Some(1_000));
        assert_eq!(limit("3000\n", "2000\n"), Some(2_000));
        assert_eq!(limit("max\n", "max\n"), None);
    }

    #[test]
    fn v1_follows_the_path_of_the_memory_controller() {
        let mounts = "37 36 0:33 / /cg/cpu rw - cgroup cgroup rw,cpu\n\
                      40 36 0:36 / /cg/memory rw - cgroup cgroup rw,blkio,memory\n\
                      46 36 0:42 / /cg/unified rw - cgroup2 cgroup2 rw\n";
        let limit = limit_of(&[
            ("/proc/self/mountinfo", mounts),
            ("/proc/self/cgroup", "5:cpu:/other\n4:blkio,memory:/jobs/a:b\n0::/\n"),
            ("/cg/memory/memory.limit_in_bytes", V1_UNLIMITED),
            ("/cg/memory/jobs/memory.limit_in_bytes", "9000\n"),
            ("/cg/memory/jobs/a:b/memory.limit_in_bytes", "5000\n"),
            ("/cg/memory/other/memory.limit_in_bytes", "1\n"),
        ]);
        assert_eq!(limit, Some(5_000));
    }

    #[test]
    fn v1_in_a_container_sees_the_limit_of_a_hidden_ancestor() {
        let limit = limit_of(&[
            ("/proc/self/mountinfo", "40 36 0:36 /kubepods/pod/c /cg/memory ro - cgroup cgroup rw,memory\n"),
            ("/proc/self/cgroup", "4:memory:/kubepods/pod/c\n"),
            ("/cg/memory/memory.limit_in_bytes", V1_UNLIMITED),
            ("/cg/memory/memory.stat", "rss 7\nhierarchical_memory_limit 4096\n"),
        ]);
        assert_eq!(limit, Some(4_096));
    }

    #[test]
    fn the_mount_point_stands_for_a_cgroup_that_cannot_be_located() {
        let own = ("/sys/fs/cgroup/memory.max", "2048\n");
        assert_eq!(limit_of(&[own]), Some(2_048), "without /proc");
        let outside = ("/proc/self/cgroup", "0::/../other\n");
        let unrelated = ("/sys/fs/cgroup/../other/memory.max", "1\n");
        assert_eq!(limit_of(&[("/proc/self/mountinfo", V2_MOUNT), outside, own, unrelated]), Some(2_048));
    }

    #[test]
    fn only_a_plausible_number_is_a_limit() {
        assert_eq!(parse_limit("2147483648\n"), Some(2 << 30));
        for text in ["max\n", "", V1_UNLIMITED, "-1"] {
            assert_eq!(parse_limit(text), None, "{text:?}");
        }
    }
}
