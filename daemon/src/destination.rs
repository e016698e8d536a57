//! Finds where the output goes for a path that the user has named.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// Linux resolves a path through at most this many symbolic links.
const MAX_LINKS: usize = 40;

/// The end of a path's symbolic links.
#[derive(Debug, PartialEq, Eq)]
pub enum Destination {
    /// `-`, or a link to this process's descriptor 1.
    Stdout,
    /// A link to this process's descriptor 2.
    Stderr,
    /// A pipe, a device, a directory or another open descriptor. It must not be replaced, renamed or truncated.
    Special,
    /// A regular file, which may not exist yet. The last component of this path is not a link.
    Regular(PathBuf),
}

impl Destination {
    /// Follows the links of `path`. Fails if the kernel would not, as for a loop.
    pub fn of(path: &Path) -> io::Result<Self> {
        if path == Path::new("-") || path == Path::new("/dev/stdout") {
            return Ok(Self::Stdout);
        }
        // The kernel goes first, since it refuses a link that another user has put into a folder like /tmp.
        let is_special = match fs::metadata(path) {
            Ok(metadata) => !metadata.is_file(),
            Err(error) if error.kind() == ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        let mut path = path.to_owned();
        for _ in 0..=MAX_LINKS {
            if let Some(descriptor) = Self::of_descriptor(&path) {
                return Ok(descriptor);
            }
            let Ok(target) = fs::read_link(&path) else {
                return Ok(if is_special { Self::Special } else { Self::Regular(path) });
            };
            path.pop();
            path.push(target);
        }
        Err(io::Error::other("too many levels of symbolic links"))
    }

    /// Recognizes an entry of a folder such as /dev/fd. Even if it leads to a regular file, the process that
    /// has it open would not see a replacement.
    fn of_descriptor(path: &Path) -> Option<Self> {
        let folder = path.parent()?.canonicalize().ok()?;
        let is_own = ["/dev/fd", "/proc/self/fd"]
            .into_iter()
            .any(|own| fs::canonicalize(own).is_ok_and(|own| own == folder));
        match path.file_name()?.to_str()? {
            "1" if is_own => Some(Self::Stdout),
            "2" if is_own => Some(Self::Stderr),
            _ => (is_own || (folder.starts_with("/proc") && folder.ends_with("fd"))).then_some(Self::Special),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_followed_to_a_file_or_a_descriptor() {
        let folder = std::env::temp_dir().join(format!("weir-destination-{}", std::process::id()));
        fs::create_dir(&folder).unwrap();
        for (link, target) in [
            ("first", "second"),
            ("second", "missing"),
            ("out", "/dev/fd/1"),
            ("err", "/dev/fd/2"),
            ("here", "."),
            ("loop", "loop"),
        ] {
            symlink(target, folder.join(link)).unwrap();
        }
        let found =
            ["first", "out", "err", "here", "loop"].map(|name| Destination::of(&folder.join(name)).ok());
        fs::remove_dir_all(&folder).unwrap();
        let expected = [
            Some(Destination::Regular(folder.join("missing"))),
            Some(Destination::Stdout),
            Some(Destination::Stderr),
            Some(Destination::Special),
            None,
        ];
        assert_eq!(found, expected);
        assert_eq!(Destination::of(Path::new("-")).unwrap(), Destination::Stdout);
        assert_eq!(Destination::of(Path::new("./-")).unwrap(), Destination::Regular("./-".into()));
    }
}
