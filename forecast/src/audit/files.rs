//! Reads the files and folders that the arguments name, each file once.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, stdin};
use std::path::{Path, PathBuf};

use weir_daemon::escape;

use super::input::{self, InputError};
use super::progress::Progress;
use super::report::Report;
use super::tally::Tally;

/// A log that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{name}")]
pub struct LogError {
    /// The log's path, escaped for a terminal.
    pub name: String,
    /// The cause.
    pub source: InputError,
}

#[derive(Default)]
struct Files {
    tally: Tally,
    /// Canonical paths, which also end a loop of links.
    seen: HashSet<PathBuf>,
    first_unreadable: Option<String>,
    /// The files in folders that are not audit logs.
    skipped: Vec<LogError>,
}

/// Reads all logs and folders of logs. The path `-` is standard input.
pub fn report(paths: &[PathBuf]) -> Result<Report, LogError> {
    let mut files = Files::default();
    for path in paths {
        files.add(path, false)?;
    }
    let mut report = Report::new(&files.tally, files.first_unreadable);
    let skipped = files.skipped.len();
    if let Some(first) = files.skipped.into_iter().next() {
        if report.events == 0 {
            return Err(first);
        }
        report.warnings.push(format!("Skipped files: {skipped}. The first is {first}: {}.", first.source));
    }
    Ok(report)
}

impl Files {
    fn add(&mut self, path: &Path, is_in_folder: bool) -> Result<(), LogError> {
        if !self.seen.insert(path.canonicalize().unwrap_or_else(|_| path.to_owned())) {
            return Ok(());
        }
        let is_stdin = path == Path::new("-");
        let name = if is_stdin { "standard input".into() } else { path.to_string_lossy() };
        let name = escape::line(&name);
        let failure = |source| LogError { name: name.to_string(), source };
        let unreadable = self.tally.unreadable;
        let result = if is_stdin {
            input::read(Progress::new(stdin(), 0), &mut self.tally)
        } else if path.is_dir() {
            let entries = entries(path).map_err(|error| failure(InputError::Folder(error)))?;
            if entries.is_empty() && !is_in_folder {
                return Err(failure(InputError::EmptyFolder));
            }
            return entries.iter().try_for_each(|entry| self.add(entry, true));
        } else {
            read(path, &mut self.tally)
        };
        match result {
            Ok(None) => {}
            Ok(Some(line)) => {
                self.first_unreadable.get_or_insert_with(|| format!("line {line} of {name}"));
            }
            Err(error @ InputError::NoEvents) if is_in_folder => {
                self.tally.unreadable = unreadable;
                self.skipped.push(failure(error));
            }
            Err(error) => return Err(failure(error)),
        }
        Ok(())
    }
}

/// Leaves out pipes and devices, which may never end.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = folder.read_dir()?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.is_file() || path.is_dir());
    paths.sort();
    Ok(paths)
}

fn read(path: &Path, tally: &mut Tally) -> Result<Option<u64>, InputError> {
    let file = File::open(path)?;
    let size = file.metadata()?.len();
    input::read(Progress::new(file, size), tally)
}
