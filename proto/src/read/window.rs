//! The revisions that a node can serve. A window may have moved by the time it is received, so it is only a
//! hint for choosing a node.

use tonic::Request;
use weir_core::release::ContentRelease;
use weir_core::statement::SourceId;
use weir_core::window::Window;
use weir_core::{History, MirrorId, SlotSet};

use crate::error::ProtocolError;
use crate::hello::{ProtocolRange, check_hello};
use crate::metadata::{ROUTINE, set_flag};
use crate::parts::{convert_all, mirror, slots};
use crate::wire;

/// A request for a node's windows of the given mirrors, or of all its mirrors if the list is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WindowRequest(pub Vec<MirrorId>);

/// A call of `Shard.Window` for all mirrors, with which nodes poll each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WindowPoll {
    /// Whether the receiver should poll every other node for a while, because one of them may hang or lag.
    pub is_alarm: bool,
}

/// A node's slots and windows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Windows {
    /// The slots that the node holds.
    pub slots: SlotSet,
    /// Its mirrors.
    pub mirrors: Vec<MirrorWindow>,
}

/// A node's window of one mirror.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorWindow {
    /// The mirror.
    pub mirror: MirrorId,
    /// The source of the newest statement; 0 if there is none.
    pub source: SourceId,
    /// `None` while the store is empty.
    pub window: Option<Window>,
    /// The history of the content.
    pub history: History,
    /// The apiserver release that serialized the content.
    pub writer: ContentRelease,
}

impl WindowPoll {
    /// Encodes the call.
    pub fn to_request(self) -> Request<wire::WindowRequest> {
        let mut request = Request::new(wire::WindowRequest::from(&WindowRequest(Vec::new())));
        set_flag(request.metadata_mut(), ROUTINE, !self.is_alarm);
        request
    }

    /// The poll of a call, if it is one.
    pub fn of(request: &Request<wire::WindowRequest>) -> Option<Self> {
        request
            .get_ref()
            .mirrors
            .is_empty()
            .then(|| Self { is_alarm: !request.metadata().contains_key(ROUTINE) })
    }
}

impl From<&WindowRequest> for wire::WindowRequest {
    fn from(WindowRequest(mirrors): &WindowRequest) -> Self {
        Self {
            hello: Some(ProtocolRange::OURS.hello()),
            mirrors: mirrors.iter().map(wire::Mirror::from).collect(),
        }
    }
}

impl TryFrom<wire::WindowRequest> for WindowRequest {
    type Error = ProtocolError;

    fn try_from(request: wire::WindowRequest) -> Result<Self, ProtocolError> {
        check_hello(request.hello)?;
        Ok(Self(convert_all(request.mirrors, MirrorId::try_from)?))
    }
}

impl From<&Windows> for wire::Windows {
    fn from(Windows { slots, mirrors }: &Windows) -> Self {
        let mirror = |entry: &MirrorWindow| {
            let MirrorWindow { mirror, source, window, history, writer } = entry;
            wire::MirrorWindow {
                mirror: Some(mirror.into()),
                source: source.0,
                window: window.as_ref().map(wire::Window::from),
                history: history.get(),
                writer: (*writer != ContentRelease::Unknown).then(|| (*writer).into()),
            }
        };
        Self { slots: Some(slots.into()), mirrors: mirrors.iter().map(mirror).collect() }
    }
}

impl TryFrom<wire::Windows> for Windows {
    type Error = ProtocolError;

    fn try_from(windows: wire::Windows) -> Result<Self, ProtocolError> {
        let convert = |entry: wire::MirrorWindow| {
            Ok(MirrorWindow {
                mirror: mirror(entry.mirror)?,
                source: SourceId(entry.source),
                window: entry.window.map(Window::try_from).transpose()?,
                history: History::new(entry.history),
                writer: entry.writer.map_or_default(ContentRelease::from),
            })
        };
        Ok(Self { slots: slots(windows.slots)?, mirrors: convert_all(windows.mirrors, convert)? })
    }
}
