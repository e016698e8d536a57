//! Creates a directory for files whose names weir chooses.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Creates an empty directory that only its owner can enter, so that nobody else can put a link into it. A
/// leftover of an earlier process is removed first. If that is a link, its target is left alone.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    if fs::symlink_metadata(path).is_ok() {
        fs::remove_dir_all(path)?;
    }
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new().mode(0o700).create(path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    #[test]
    fn a_link_in_its_place_is_not_followed() {
        let folder = std::env::temp_dir().join(format!("weir-private-{}", std::process::id()));
        fs::create_dir_all(folder.join("other")).unwrap();
        fs::write(folder.join("other/kubeconfig"), "kept").unwrap();
        let private = folder.join("private");
        symlink("other", &private).unwrap();
        create_private_directory(&private).unwrap();
        fs::write(private.join("kubeconfig"), "new").unwrap();
        assert_eq!(fs::read_to_string(folder.join("other/kubeconfig")).unwrap(), "kept");
        assert_eq!(fs::symlink_metadata(&private).unwrap().mode() & 0o777, 0o700);
        fs::remove_dir_all(folder).unwrap();
    }
}
