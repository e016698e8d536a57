//! Writes a file that the user has named, as other Unix tools do.
//!
//! Links are followed, and `-` is standard output. A regular file is replaced atomically. Anything else, such as
//! a pipe or a device, is written into and keeps its mode.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use tempfile::NamedTempFile;
use weir_daemon::Destination;

/// The kind of a file's content, which decides the mode of a regular file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// Only the owner may read the file.
    Credentials,
    /// An existing file keeps its mode, and the umask decides that of a new file.
    Report,
}

/// Whether `path` leads to standard output.
pub(crate) fn is_stdout(path: &Path) -> bool {
    matches!(Destination::of(path), Ok(Destination::Stdout))
}

/// Fails if a later [`write()`] is bound to fail. It opens no pipe, whose reader would take that for the end.
pub(crate) fn check(path: &Path) -> io::Result<()> {
    match Destination::of(path)? {
        Destination::Regular(file) => create_beside(&file, Content::Report)?.close(),
        Destination::Special if path.is_dir() => Err(io::Error::other("it is a directory")),
        Destination::Special | Destination::Stdout | Destination::Stderr => Ok(()),
    }
}

/// Writes `text` to `path`. For a named pipe, it blocks until the pipe has a reader.
pub(crate) fn write(path: &Path, text: &str, content: Content) -> io::Result<()> {
    match Destination::of(path)? {
        Destination::Stdout => write_stream(io::stdout().lock(), text),
        Destination::Stderr => write_stream(io::stderr().lock(), text),
        Destination::Special => write_stream(OpenOptions::new().append(true).open(path)?, text),
        Destination::Regular(file) => replace(&file, text, content),
    }
}

/// A reader may leave early, as `head` does.
fn write_stream(mut stream: impl Write, text: &str) -> io::Result<()> {
    match stream.write_all(text.as_bytes()).and_then(|()| stream.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

fn replace(path: &Path, text: &str, content: Content) -> io::Result<()> {
    let mut temporary = create_beside(path, content)?;
    let file = temporary.as_file_mut();
    if content == Content::Report {
        inherit_access(file, path)?;
    }
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    temporary.persist(path)?;
    Ok(())
}

/// Creates a file with a new name in the directory of `path`. Dropping it removes it.
fn create_beside(path: &Path, content: Content) -> io::Result<NamedTempFile> {
    let mode = match content {
        Content::Credentials => 0o600,
        Content::Report => 0o666,
    };
    // The errors of `tempfile_in` would name the temporary file, which means nothing to the user.
    let create = |name: &Path| OpenOptions::new().write(true).create_new(true).mode(mode).open(name);
    tempfile::Builder::new().prefix(".weir-").make_in(path.parent().unwrap_or(path), create)
}

/// Gives `file` the owner and mode of the file at `replaced`, if there is one.
fn inherit_access(file: &File, replaced: &Path) -> io::Result<()> {
    let Ok(metadata) = fs::metadata(replaced) else { return Ok(()) };
    // Only root may give a file away.
    let _ = fchown(file, Some(metadata.uid()), Some(metadata.gid()));
    file.set_permissions(metadata.permissions())
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{FileTypeExt, PermissionsExt, symlink};
    use std::process::Command;

    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn a_link_stays_and_its_target_is_replaced_atomically() {
        let scratch = tempfile::tempdir().unwrap();
        let link = scratch.path().join("link");
        let target = scratch.path().join("target");
        symlink("target", &link).unwrap();
        check(&link).unwrap();
        write(&link, "first", Content::Report).unwrap();
        let opened_before = File::open(&target).unwrap();
        write(&link, "second", Content::Report).unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read_to_string(&target).unwrap(), "second");
        assert_eq!(io::read_to_string(opened_before).unwrap(), "first");
        assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_report_keeps_the_mode_and_credentials_are_private() {
        let scratch = tempfile::tempdir().unwrap();
        let path = scratch.path().join("file");
        fs::write(&path, "").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o664)).unwrap();
        for (content, expected) in [(Content::Report, 0o664), (Content::Credentials, 0o600)] {
            write(&path, "text", content).unwrap();
            assert_eq!(mode(&path), expected, "{content:?}");
        }
    }

    #[test]
    fn a_pipe_is_written_into_and_keeps_its_mode() {
        let scratch = tempfile::tempdir().unwrap();
        let pipe = scratch.path().join("pipe");
        assert!(Command::new("mkfifo").args(["-m", "644"]).arg(&pipe).status().unwrap().success());
        check(&pipe).unwrap();
        let path = pipe.clone();
        let reader = std::thread::spawn(move || fs::read_to_string(path).unwrap());
        write(&pipe, "text", Content::Credentials).unwrap();
        assert!(fs::metadata(&pipe).unwrap().file_type().is_fifo());
        assert_eq!((reader.join().unwrap().as_str(), mode(&pipe)), ("text", 0o644));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_file_behind_an_open_descriptor_is_appended_to() {
        use std::os::fd::AsRawFd;

        let scratch = tempfile::tempdir().unwrap();
        let log = scratch.path().join("log");
        fs::write(&log, "earlier ").unwrap();
        let open = OpenOptions::new().append(true).open(&log).unwrap();
        let link = scratch.path().join("link");
        symlink(format!("/proc/self/fd/{}", open.as_raw_fd()), &link).unwrap();
        write(&link, "text", Content::Report).unwrap();
        assert_eq!(fs::read_to_string(&log).unwrap(), "earlier text");
    }
}
