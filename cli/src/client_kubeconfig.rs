//! Writes the file of `--write-kubeconfig`, unless that would replace a file that weir uses or has not written.

use std::fs::{self, File};
use std::io::{self, Read};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use weir_daemon::Destination;
use weir_daemon::clients::ClientTls;
use weir_daemon::tls::Certificate;
use weir_upstream::{Upstream, is_exported_kubeconfig};

use crate::args::listen::ListenArguments;
use crate::error::CliError;
use crate::output::reserve_stdout;
use crate::output_file::{self, Content};

const FLAG: &str = "--write-kubeconfig";
/// A written kubeconfig has a few KiB. A file that is longer than this is not read to its end.
const MAX_WRITTEN_BYTES: u64 = 1 << 20;

/// Reserves stdout if the kubeconfig goes there. Call this before the first line is printed.
pub(crate) fn prepare(listen: &ListenArguments) {
    if listen.write_kubeconfig.as_deref().is_some_and(output_file::is_stdout) {
        reserve_stdout();
    }
}

/// Writes the kubeconfig for the listener at `address`, if one was asked for.
pub(crate) async fn write(
    listen: &ListenArguments,
    upstream: &Upstream,
    address: SocketAddr,
    tls: &ClientTls,
) -> Result<(), CliError> {
    let Some(target) = &listen.write_kubeconfig else { return Ok(()) };
    protect(listen, upstream.source_files())?;
    protect(listen, listen.tls.files())?;
    require_replaceable(target)?;
    let chain = tls.serving_chain();
    if chain
        .first()
        .and_then(|leaf| Certificate::parse(leaf))
        .is_some_and(|leaf| !leaf.has_alternative_names())
    {
        return Err(CliError::Usage(format!(
            "{FLAG}: kubectl would reject --tls-cert-file, which has no subjectAltName; issue it with one, or use \
             --tls-self-signed"
        )));
    }
    let text = upstream.export_listener_kubeconfig(address, tls);
    let text = text.map_err(|error| CliError::usage(FLAG, error))?;
    write_text(target, text).await
}

/// Writes a kubeconfig on a blocking thread, so that a signal can end the wait for the reader of a pipe.
pub(crate) async fn write_text(target: &Path, text: String) -> Result<(), CliError> {
    let path = target.to_owned();
    let written = tokio::task::spawn_blocking(move || output_file::write(&path, &text, Content::Credentials));
    written.await.map_err(|error| CliError::failed("write the kubeconfig", error))?.map_err(|error| {
        CliError::Usage(format!(
            "{FLAG}: cannot write {}: {error}; choose a file in a writable directory",
            target.display()
        ))
    })
}

/// Fails if `--write-kubeconfig` names one of `files`. [`write()`] checks the files of the upstream and of the
/// listener; call this before it for all others.
pub(crate) fn protect<'a>(
    listen: &ListenArguments,
    files: impl IntoIterator<Item = &'a PathBuf>,
) -> Result<(), CliError> {
    let Some(target) = &listen.write_kubeconfig else { return Ok(()) };
    let Some(used) = files.into_iter().find(|used| would_replace(target, used)) else { return Ok(()) };
    Err(CliError::Usage(format!(
        "{FLAG}: writing {} would overwrite {}, which weir itself uses; choose another file",
        target.display(),
        used.display()
    )))
}

/// Fails if `target` is a regular file that holds anything but a kubeconfig that weir has written.
pub(crate) fn require_replaceable(target: &Path) -> Result<(), CliError> {
    let problem = match Destination::of(target) {
        Ok(Destination::Regular(file)) if file.is_file() => match is_replaceable(&file) {
            Ok(true) => return Ok(()),
            Ok(false) => "holds something that weir has not written".to_owned(),
            Err(error) => format!("cannot be read: {error}"),
        },
        _ => return Ok(()),
    };
    Err(CliError::Usage(format!("{FLAG}: {} {problem}; choose another file, or remove it", target.display())))
}

fn is_replaceable(file: &Path) -> io::Result<bool> {
    let mut bytes = Vec::new();
    let length = File::open(file)?.take(MAX_WRITTEN_BYTES).read_to_end(&mut bytes)?;
    let text = weir_daemon::text::decode(&bytes).ok().filter(|_| (length as u64) < MAX_WRITTEN_BYTES);
    Ok(text.is_some_and(|text| text.trim().is_empty() || is_exported_kubeconfig(&text)))
}

/// Whether both paths lead to one regular file, now or once `target` exists.
fn would_replace(target: &Path, used: &Path) -> bool {
    if let (Ok(target), Ok(used)) = (fs::metadata(target), fs::metadata(used)) {
        return target.is_file() && (target.dev(), target.ino()) == (used.dev(), used.ino());
    }
    directory_entry(target).is_some_and(|target| Some(target) == directory_entry(used))
}

/// The path of a regular file, which may be missing, with all links resolved.
fn directory_entry(path: &Path) -> Option<PathBuf> {
    let Destination::Regular(path) = Destination::of(path).ok()? else { return None };
    let path = std::path::absolute(path).ok()?;
    Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
}
