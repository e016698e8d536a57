//! An audit log that is a pipe, whose reader may start late, leave and come back.
//!
//! The pipe stays open after a failed write, because the kernel discards its unread events once no process has it open.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::FileError;

/// The writing end of a pipe.
#[derive(Debug)]
pub(super) struct Pipe {
    file: File,
    /// The bytes of an unfinished line that are in the pipe. The retry of that line continues after them.
    written: usize,
}

/// Whether `path` leads to a pipe.
pub(super) fn is_pipe(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo())
}

impl Pipe {
    /// Opens the pipe. Fails if it has no reader, for which an ordinary open would wait.
    pub(super) fn open(path: &Path) -> Result<Self, FileError> {
        let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let descriptor = rustix::fs::open(path, flags, Mode::empty()).map_err(|error| match error {
            Errno::NXIO => FileError::NoReader,
            error => FileError::Open(error.into()),
        })?;
        rustix::fs::fcntl_setfl(&descriptor, OFlags::empty())
            .map_err(|error| FileError::Open(error.into()))?;
        Ok(Self { file: descriptor.into(), written: 0 })
    }

    /// Whether the pipe has lost its name, so that no further reader can open it.
    pub(super) fn is_deleted(&self) -> bool {
        self.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
    }

    /// Writes a line, and waits while the pipe is full. After a failure, the next call must pass the same line.
    pub(super) fn append(&mut self, line: &[u8]) -> Result<(), FileError> {
        let line = [line, b"\n"].concat();
        while self.written < line.len() {
            match self.file.write(&line[self.written..]) {
                Ok(0) => return Err(FileError::Write(io::Error::from(ErrorKind::WriteZero))),
                Ok(count) => self.written += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return Err(FileError::NoReader),
                Err(error) => return Err(FileError::Write(error)),
            }
        }
        self.written = 0;
        Ok(())
    }
}
