//! Reads kubeconfig files and merges them. The first to define a name or the current context wins, and relative paths
//! are relative to the file that holds them.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::{Component, Path, PathBuf},
};

use serde_saphyr::DuplicateKeyPolicy;
use weir_daemon::text;

use super::schema::{Cluster, Context, Document, Text, User};

/// Room for 8,000 clusters with embedded certificates and keys.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// The entries of the files read so far, by name. Their paths are absolute.
#[derive(Default)]
pub(super) struct Merged {
    pub(super) current_context: Option<String>,
    pub(super) clusters: BTreeMap<String, Cluster>,
    pub(super) users: BTreeMap<String, User>,
    pub(super) contexts: BTreeMap<String, Context>,
}

/// The reason why a file cannot be read. No message quotes the file, which holds tokens and keys.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("the file does not exist; {remedy}")]
    Missing { remedy: &'static str },
    #[error("{0}; name a file that weir may read")]
    Read(io::Error),
    #[error("the file is not text in UTF-8 or UTF-16 of at most 64 MiB; check the path")]
    Encoding,
    #[error("{cause}{place}; correct the file")]
    Syntax { cause: String, place: String },
}

impl Merged {
    /// Adds the entries of a file whose names are new.
    pub(super) fn read(&mut self, path: &Path) -> Result<(), FileError> {
        let absolute = std::path::absolute(path).map_err(FileError::Read)?;
        let directory = absolute.parent().unwrap_or(&absolute);
        for document in parse(&read_text(path)?)? {
            self.add(document, directory);
        }
        Ok(())
    }

    fn add(&mut self, document: Document, directory: &Path) {
        self.current_context = self.current_context.take().or(document.current_context.0);
        for entry in document.clusters.into_iter().flatten().flatten() {
            let mut cluster = entry.cluster.unwrap_or_default();
            resolve(&mut cluster.certificate_authority, directory);
            self.clusters.entry(entry.name.or_empty()).or_insert(cluster);
        }
        for entry in document.users.into_iter().flatten().flatten() {
            let mut user = entry.user.unwrap_or_default();
            for path in [&mut user.client_certificate, &mut user.client_key, &mut user.token_file] {
                resolve(path, directory);
            }
            // A command without a slash is looked up in PATH.
            if let Some(exec) = &mut user.exec
                && exec.command.0.as_ref().is_some_and(|command| command.contains('/'))
            {
                resolve(&mut exec.command, directory);
            }
            self.users.entry(entry.name.or_empty()).or_insert(user);
        }
        for entry in document.contexts.into_iter().flatten().flatten() {
            let context = entry.context.unwrap_or_default();
            self.contexts.entry(entry.name.or_empty()).or_insert(context);
        }
    }
}

/// Makes a relative path absolute. As in kubectl, `..` removes a name even if that is a symbolic link.
fn resolve(field: &mut Text, directory: &Path) {
    let Some(path) = field.0.as_mut().filter(|path| !path.starts_with('/')) else { return };
    let mut resolved = PathBuf::new();
    for component in directory.join(path.as_str()).components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
        }
    }
    *path = resolved.to_string_lossy().into_owned();
}

fn read_text(path: &Path) -> Result<String, FileError> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 > MAX_FILE_BYTES => Err(FileError::Encoding),
        Ok(_) => text::decode(&bytes).map_err(|_| FileError::Encoding),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(FileError::Missing { remedy: remedy(path) })
        }
        Err(error) => Err(FileError::Read(error)),
    }
}

fn remedy(missing: &Path) -> &'static str {
    let path = missing.to_string_lossy();
    if path.starts_with('~') {
        "the shell did not expand the ~, so use $HOME"
    } else if path.contains(':') {
        "to merge several files, list them in $KUBECONFIG instead"
    } else {
        "check the path"
    }
}

fn parse(text: &str) -> Result<Vec<Document>, FileError> {
    if let Ok(document) = serde_json::from_str::<Document>(text) {
        return Ok(vec![document]);
    }
    let options = serde_saphyr::options! { duplicate_keys: DuplicateKeyPolicy::LastWins };
    serde_saphyr::from_multiple_with_options(text, options)
        .map_err(|error| syntax_error(error.without_snippet()))
}

/// Uses only those parts of the parser's error that do not come from the file.
fn syntax_error(error: &serde_saphyr::Error) -> FileError {
    let cause = match error {
        serde_saphyr::Error::Unexpected { expected, .. } => format!("not a kubeconfig: expected {expected}"),
        serde_saphyr::Error::InvalidScalar { ty, .. } => format!("not a kubeconfig: expected {ty}"),
        _ => "not a kubeconfig in YAML or JSON".to_owned(),
    };
    let place = error.location().map(|at| format!(" at line {}, column {}", at.line(), at.column()));
    FileError::Syntax { cause, place: place.unwrap_or_default() }
}
