//! Wire conversions for the apiserver release that serialized a mirror's objects. A subscriber that tracks
//! releases reports its writer; one that does not is never sent `Written`.

use weir_core::ResourceVersion;
use weir_core::release::{Imprint, Release, Writer, Written};

use crate::error::ProtocolError;
use crate::parts::required;
use crate::wire;

impl From<Writer> for wire::Writer {
    fn from(writer: Writer) -> Self {
        match writer {
            Writer::Unknown => Self::default(),
            Writer::Release(release) => Self { release: release.get(), is_another: false },
            Writer::Others => Self { release: 0, is_another: true },
        }
    }
}

impl From<wire::Writer> for Writer {
    fn from(wire::Writer { release, is_another }: wire::Writer) -> Self {
        match Release::new(release) {
            _ if is_another => Self::Others,
            Some(release) => Self::Release(release),
            None => Self::Unknown,
        }
    }
}

impl From<&Written> for wire::Written {
    fn from(Written { release, imprint }: &Written) -> Self {
        Self {
            release: release.get(),
            at: imprint.as_ref().map_or(0, |imprint| imprint.at().get()),
            sums: imprint.as_ref().map_or_else(Vec::new, |imprint| imprint.sums().to_vec()),
        }
    }
}

impl TryFrom<wire::Written> for Written {
    type Error = ProtocolError;

    fn try_from(wire::Written { release, at, sums }: wire::Written) -> Result<Self, ProtocolError> {
        let release = required(Release::new(release), "written.release")?;
        if sums.is_empty() {
            return Ok(Self { release, imprint: None });
        }
        let sums = sums.into_boxed_slice().try_into().map_err(|_| ProtocolError::Invalid("written.sums"))?;
        Ok(Self { release, imprint: Some(Imprint::of_sums(ResourceVersion::new(at), sums)) })
    }
}
