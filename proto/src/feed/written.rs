//! Wire conversions for the apiserver release that serialized a mirror's objects.

use weir_core::ResourceVersion;
use weir_core::release::{ContentRelease, MirrorDigest, Release, ReleaseAnnouncement};

use crate::error::ProtocolError;
use crate::parts::required;
use crate::wire;

impl From<ContentRelease> for wire::Writer {
    fn from(writer: ContentRelease) -> Self {
        match writer {
            ContentRelease::Unknown => Self::default(),
            ContentRelease::Release(release) => Self { release: release.get(), is_another: false },
            ContentRelease::Others => Self { release: 0, is_another: true },
        }
    }
}

impl From<wire::Writer> for ContentRelease {
    fn from(wire::Writer { release, is_another }: wire::Writer) -> Self {
        match Release::new(release) {
            _ if is_another => Self::Others,
            Some(release) => Self::Release(release),
            None => Self::Unknown,
        }
    }
}

impl From<&ReleaseAnnouncement> for wire::Written {
    fn from(ReleaseAnnouncement { release, digest }: &ReleaseAnnouncement) -> Self {
        Self {
            release: release.get(),
            at: digest.as_ref().map_or(0, |digest| digest.at().get()),
            sums: digest.as_ref().map_or_else(Vec::new, |digest| digest.sums().to_vec()),
        }
    }
}

impl TryFrom<wire::Written> for ReleaseAnnouncement {
    type Error = ProtocolError;

    fn try_from(wire::Written { release, at, sums }: wire::Written) -> Result<Self, ProtocolError> {
        let release = required(Release::new(release), "written.release")?;
        if sums.is_empty() {
            return Ok(Self { release, digest: None });
        }
        let sums = sums.into_boxed_slice().try_into().map_err(|_| ProtocolError::Invalid("written.sums"))?;
        Ok(Self { release, digest: Some(MirrorDigest::of_sums(ResourceVersion::new(at), sums)) })
    }
}
