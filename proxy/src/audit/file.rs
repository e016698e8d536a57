//! The audit log file, with one event per line. Like kube-apiserver, weir rotates a full file to a
//! timestamped name and keeps the newest backups.
//!
//! A line whose write fails is truncated. One that a killed process left unfinished is ended, so that the next
//! event has a line of its own.
//!
//! The file is not synced to disk before each response, since the apiserver does not do that either.

mod pipe;

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use tokio_util::sync::CancellationToken;
use weir_daemon::Destination;

use self::pipe::{Pipe, is_pipe};
use super::event::timestamp;
use super::sink::{Source, Writer};

/// The log's path and rotation limits.
#[derive(Clone, Debug)]
pub struct FileOptions {
    /// The path of the current file. `-` is standard output. Links are followed, and only a regular file is rotated.
    pub path: PathBuf,
    /// The size in bytes at which the file is rotated.
    pub max_bytes: u64,
    /// The number of rotated files to keep. 0 keeps all.
    pub max_backups: usize,
}

/// A failure to write the audit log.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// Opening the file failed.
    #[error("open the file")]
    Open(#[source] io::Error),
    /// Appending failed.
    #[error("write the file")]
    Write(#[source] io::Error),
    /// No process reads the pipe.
    #[error("the pipe has no reader")]
    NoReader,
    /// Rotation failed.
    #[error("rotate the file")]
    Rotate(#[source] io::Error),
    /// The blocking write task panicked or was cancelled.
    #[error("run the blocking write task")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// The audit log writer. It closes a file after a failure and reopens it on the next write.
#[derive(Debug)]
pub struct LogFile {
    options: FileOptions,
    target: Target,
    open: Option<OpenFile>,
    pipe: Option<Pipe>,
}

#[derive(Clone, Copy, Debug)]
enum Target {
    Stdout,
    Pipe,
    File,
}

#[derive(Debug)]
struct OpenFile {
    file: File,
    length: u64,
}

impl LogFile {
    /// Opens the file for appending. A pipe need not have a reader yet.
    pub fn open(mut options: FileOptions) -> Result<Self, FileError> {
        let target = match Destination::of(&options.path).map_err(FileError::Open)? {
            Destination::Stdout => Target::Stdout,
            Destination::Special if is_pipe(&options.path) => Target::Pipe,
            Destination::Stderr | Destination::Special => {
                options.max_bytes = u64::MAX;
                Target::File
            }
            Destination::Regular(path) => {
                // A rotation renames the file, and not a link to it.
                options.path = path;
                Target::File
            }
        };
        let mut file = Self { options, target, open: None, pipe: None };
        let opened = match target {
            Target::Stdout => Ok(()),
            Target::Pipe => file.ensure_pipe().map(drop),
            Target::File => file.ensure_open().map(drop),
        };
        match opened {
            Ok(()) | Err(FileError::NoReader) => Ok(file),
            Err(error) => Err(error),
        }
    }

    /// Writes events until `stop` is cancelled, then flushes the queue.
    pub async fn run(self, source: Source, stop: CancellationToken) {
        source.write_to(self, stop).await;
    }

    /// Appends lines. Returns the number written, and the error that stopped it, if any.
    fn append(&mut self, lines: &[Bytes]) -> (usize, Result<(), FileError>) {
        // Reopen a file that was deleted, since writes to it would be lost.
        self.open.take_if(|open| open.file.metadata().is_ok_and(|metadata| metadata.nlink() == 0));
        self.pipe.take_if(|pipe| pipe.is_deleted());
        for (count, line) in lines.iter().enumerate() {
            if let Err(error) = self.append_one(line) {
                self.open = None;
                return (count, Err(error));
            }
        }
        (lines.len(), Ok(()))
    }

    fn append_one(&mut self, line: &Bytes) -> Result<(), FileError> {
        match self.target {
            // One write under the lock of stdout, which flushes at the line's end.
            Target::Stdout => io::stdout().write_all(&[line, &b"\n"[..]].concat()).map_err(FileError::Write),
            Target::Pipe => self.ensure_pipe()?.append(line),
            Target::File => self.append_to_file(line),
        }
    }

    fn ensure_pipe(&mut self) -> Result<&mut Pipe, FileError> {
        let pipe = self.pipe.take().map_or_else(|| Pipe::open(&self.options.path), Ok)?;
        Ok(self.pipe.insert(pipe))
    }

    fn append_to_file(&mut self, line: &Bytes) -> Result<(), FileError> {
        let added = line.len() as u64 + 1;
        let length = self.ensure_open()?.length;
        if length > 0 && length + added > self.options.max_bytes {
            self.rotate()?;
        }
        let OpenFile { file, length } = self.ensure_open()?;
        let written = file.write_all(&[line, &b"\n"[..]].concat());
        if let Err(error) = written {
            // Best effort: if truncation fails, the partial line is at the end of the file.
            let _ = file.set_len(*length);
            return Err(FileError::Write(error));
        }
        *length += added;
        Ok(())
    }

    fn ensure_open(&mut self) -> Result<&mut OpenFile, FileError> {
        if self.open.is_none() {
            let mut options = OpenOptions::new();
            options.append(true).create(true).mode(0o600);
            let mut file = options.open(&self.options.path).map_err(FileError::Open)?;
            let mut length = file.metadata().map_err(FileError::Open)?.len();
            // A full disk must not keep weir from starting.
            if ends_within_a_line(&self.options.path, length) && file.write_all(b"\n").is_ok() {
                length += 1;
            }
            self.open = Some(OpenFile { file, length });
        }
        self.open.as_mut().ok_or_else(|| FileError::Open(io::ErrorKind::NotFound.into()))
    }

    fn rotate(&mut self) -> Result<(), FileError> {
        self.open = None;
        let rotated = backup_path(&self.options.path, SystemTime::now());
        std::fs::rename(&self.options.path, rotated).map_err(FileError::Rotate)?;
        if self.options.max_backups > 0 {
            let backups = backups(&self.options.path).map_err(FileError::Rotate)?;
            let excess = backups.len().saturating_sub(self.options.max_backups);
            for old in &backups[..excess] {
                std::fs::remove_file(old).map_err(FileError::Rotate)?;
            }
        }
        Ok(())
    }
}

/// Whether a file of `length` bytes lacks its last newline. False if it is empty or cannot be read.
fn ends_within_a_line(path: &Path, length: u64) -> bool {
    let Some(offset) = length.checked_sub(1) else { return false };
    let mut last = [0];
    File::open(path).and_then(|file| file.read_exact_at(&mut last, offset)).is_ok() && last != *b"\n"
}

impl Writer for LogFile {
    type Error = FileError;
    const MAX_BATCH: usize = 1_000;

    /// Writes on a blocking thread.
    async fn write(&mut self, lines: &[Bytes]) -> (usize, Result<(), FileError>) {
        let mut file = Self {
            options: self.options.clone(),
            target: self.target,
            open: self.open.take(),
            pipe: self.pipe.take(),
        };
        let lines = lines.to_vec();
        let appended = tokio::task::spawn_blocking(move || {
            let appended = file.append(&lines);
            (file, appended)
        });
        match appended.await {
            Ok((file, appended)) => {
                *self = file;
                appended
            }
            // The task is interrupted only when the process exits.
            Err(error) => (0, Err(error.into())),
        }
    }
}

/// The name of a rotated file: `audit-2026-01-02T03-04-05.678901.log`.
fn backup_path(path: &Path, at: SystemTime) -> PathBuf {
    let time = timestamp(at).replace(':', "-");
    let stem = stem(path);
    let extension = extension(path);
    path.with_file_name(format!("{stem}-{}{extension}", time.trim_end_matches('Z')))
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

fn extension(path: &Path) -> String {
    path.extension().map_or_default(|extension| format!(".{}", extension.to_string_lossy()))
}

/// The rotated files, oldest first.
fn backups(path: &Path) -> io::Result<Vec<PathBuf>> {
    let prefix = format!("{}-", stem(path));
    let extension = extension(path);
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut backups = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        let time = name.strip_prefix(&prefix).and_then(|rest| rest.strip_suffix(&extension));
        // Require a timestamp's shape, so that unrelated files are not deleted.
        if time.is_some_and(|time| time.len() == "2026-01-02T03-04-05.678901".len() && time.starts_with('2'))
        {
            backups.push(directory.join(name));
        }
    }
    backups.sort();
    Ok(backups)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::time::Duration;

    use rustix::fs::{Mode, OFlags};

    use super::*;
    use crate::audit::Sink;

    /// A temporary directory, removed on drop.
    struct Directory(PathBuf);

    impl Directory {
        fn new(name: &str) -> Self {
            let path = std::env::temp_dir().join(format!("weir-audit-{}-{name}", std::process::id()));
            std::fs::create_dir_all(&path).unwrap();
            Self(path)
        }

        fn options(&self, max_bytes: u64) -> FileOptions {
            FileOptions { path: self.0.join("audit.log"), max_bytes, max_backups: 2 }
        }
    }

    impl Drop for Directory {
        fn drop(&mut self) {
            drop(std::fs::remove_dir_all(&self.0));
        }
    }

    /// Polls until a condition holds.
    async fn until(condition: impl Fn() -> bool) {
        let poll = async {
            let mut tick = tokio::time::interval(Duration::from_millis(1));
            while !condition() {
                tick.tick().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(20), poll)
            .await
            .expect("the condition holds before the timeout");
    }

    fn lines(names: &[&'static str]) -> Vec<Bytes> {
        names.iter().map(|name| Bytes::from_static(name.as_bytes())).collect()
    }

    #[test]
    fn an_event_never_continues_the_line_of_a_killed_process() {
        let directory = Directory::new("killed");
        let options = directory.options(100);
        for (before, after) in [("a\nb", "a\nb\nc\n"), ("a\n", "a\nc\n"), ("", "c\n")] {
            std::fs::write(&options.path, before).unwrap();
            LogFile::open(options.clone()).unwrap().append(&lines(&["c"])).1.unwrap();
            assert_eq!(std::fs::read_to_string(&options.path).unwrap(), after);
        }
    }

    #[test]
    fn a_rotation_keeps_a_link() {
        let directory = Directory::new("link");
        let options = directory.options(2);
        std::os::unix::fs::symlink("real.log", &options.path).unwrap();
        LogFile::open(options.clone()).unwrap().append(&lines(&["a", "b"])).1.unwrap();
        assert!(options.path.is_symlink());
        assert_eq!(std::fs::read_to_string(&options.path).unwrap(), "b\n");
        assert_eq!(backups(&directory.0.join("real.log")).unwrap().len(), 1);
    }

    /// Opens a pipe for blocking reads, without waiting for a writer.
    fn open_reader(path: &Path) -> File {
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let reader = rustix::fs::open(path, flags, Mode::empty()).unwrap();
        rustix::fs::fcntl_setfl(&reader, OFlags::empty()).unwrap();
        reader.into()
    }

    /// One test, since the child of another test's `mkfifo` would hold a copy of a reader for a moment.
    #[test]
    fn a_pipe_is_not_rotated_and_loses_no_byte_between_its_readers() {
        let directory = Directory::new("pipe");
        let options = directory.options(2);
        let path = &options.path;
        assert!(std::process::Command::new("mkfifo").arg(path).status().unwrap().success());
        let mut file = LogFile::open(options.clone()).unwrap();
        assert!(matches!(file.append(&lines(&["a"])), (0, Err(FileError::NoReader))));

        // The first reader leaves within a line that is longer than the pipe.
        let long = "x".repeat(4 << 20);
        let batch = [Bytes::from("a"), Bytes::from(long.clone()), Bytes::from("b")];
        let mut first = open_reader(path);
        file.append(&batch[..1]).1.unwrap();
        let first = std::thread::spawn(move || {
            let mut start = [0; 3];
            first.read_exact(&mut start).unwrap();
            start
        });
        assert!(matches!(file.append(&batch[1..]), (0, Err(FileError::NoReader))));
        assert_eq!(&first.join().unwrap(), b"a\nx");

        let second = open_reader(path);
        let second = std::thread::spawn(move || io::read_to_string(second).unwrap());
        file.append(&batch[1..]).1.unwrap();
        drop(file);
        let is_the_rest = second.join().unwrap() == format!("{}\nb\n", &long[1..]);
        assert!(is_the_rest);
    }

    #[test]
    fn a_full_file_is_rotated_and_the_newest_backups_are_kept() {
        let directory = Directory::new("full");
        let options = directory.options(6);
        std::fs::write(directory.0.join("audit-notes.log"), "kept").unwrap();
        let mut file = LogFile::open(options.clone()).unwrap();
        let (count, written) = file.append(&lines(&["aa", "bb", "cc", "dd", "ee", "ff", "gg", "a long one"]));
        assert!(count == 8 && written.is_ok(), "{written:?}");
        let kept = backups(&options.path).unwrap();
        let text = |path: &PathBuf| std::fs::read_to_string(path).unwrap();
        assert_eq!(kept.iter().map(text).collect::<Vec<_>>(), ["ee\nff\n", "gg\n"]);
        assert_eq!(text(&options.path), "a long one\n");
        assert_eq!(text(&directory.0.join("audit-notes.log")), "kept");
    }

    #[tokio::test]
    async fn failed_writes_are_retried_and_mark_the_sink_down() {
        let directory = Directory::new("down");
        let options = directory.options(1_000);
        let (sink, source) = Sink::new("test");
        let file = LogFile::open(options.clone()).unwrap();
        // A directory at the file's path makes opening it fail.
        std::fs::remove_file(&options.path).unwrap();
        std::fs::create_dir(&options.path).unwrap();
        let stop = CancellationToken::new();
        let scenario = async {
            sink.enqueue(Bytes::from_static(b"one"));
            until(|| !sink.is_up()).await;
            sink.enqueue(Bytes::from_static(b"two"));
            std::fs::remove_dir(&options.path).unwrap();
            until(|| sink.is_up()).await;
            stop.cancel();
        };
        tokio::join!(file.run(source, stop.clone()), scenario);
        assert_eq!(std::fs::read_to_string(&options.path).unwrap(), "one\ntwo\n");
    }
}
