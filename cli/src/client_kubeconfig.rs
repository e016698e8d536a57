//! Writes the file of `--write-kubeconfig`, unless that would replace a file that weir uses.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use weir_daemon::clients::ClientTls;
use weir_daemon::tls::Certificate;
use weir_upstream::Upstream;

use crate::args::listen::ListenArguments;
use crate::error::CliError;
use crate::process::write_atomically;

const FLAG: &str = "--write-kubeconfig";

/// Linux resolves a path through at most this many symbolic links.
const MAX_LINKS: usize = 40;

/// Writes the kubeconfig for the listener at `address`, if one was asked for.
pub(crate) fn write(
    listen: &ListenArguments,
    upstream: &Upstream,
    address: SocketAddr,
    tls: &ClientTls,
) -> Result<(), CliError> {
    let Some(target) = &listen.write_kubeconfig else { return Ok(()) };
    protect(listen, upstream.source_files())?;
    protect(listen, listen.tls.files())?;
    let shown = target.display();
    if is_special(target) {
        return Err(CliError::Usage(format!(
            "{FLAG}: {shown} is not a regular file; give the name of a file"
        )));
    }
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
    write_atomically(target, &text).map_err(|error| {
        CliError::Usage(format!(
            "{FLAG}: cannot write {shown}: {error}; choose a file in a writable directory"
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

/// Whether both paths lead to one file, now or once `target` exists.
fn would_replace(target: &Path, used: &Path) -> bool {
    if let (Ok(target), Ok(used)) = (fs::metadata(target), fs::metadata(used)) {
        return (target.dev(), target.ino()) == (used.dev(), used.ino());
    }
    let Some(target) = directory_entry(target) else { return false };
    let follow = |link: &PathBuf| directory_entry(&link.parent()?.join(fs::read_link(link).ok()?));
    std::iter::successors(directory_entry(used), follow).take(MAX_LINKS).any(|entry| entry == target)
}

/// The path with its directory resolved. Its last component may be missing, or a link.
fn directory_entry(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
}

/// Whether it is a directory, a device, a pipe or a link such as /dev/stdout. The rename of an atomic write
/// would replace the link or the device itself.
fn is_special(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| !metadata.is_file())
        || directory_entry(path).is_some_and(|entry| entry.parent() == Some(Path::new("/dev")))
}
