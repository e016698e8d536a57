//! Finds the audit events in a JSON value, one by one, so that a list of any length needs no memory.
//!
//! Every log store has its own envelope, so an event may be under any key, as an object or as a string of JSON.

use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeOwned, DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::event::Event;
use super::gke::{Operation, Payload};
use super::tally::Tally;

/// The levels of JSON within strings that are parsed: a container runtime adds one, and a log store another.
const MAX_QUOTING: u8 = 2;

/// The keys of an event. Those in upper case are columns of Azure Monitor's table `AKSAudit`.
#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "camelCase")]
enum Key {
    #[serde(rename = "auditID", alias = "AuditId")]
    Id,
    #[serde(alias = "RequestReceivedTime")]
    RequestReceivedTimestamp,
    #[serde(alias = "StageReceivedTime")]
    StageTimestamp,
    #[serde(rename = "requestURI", alias = "RequestUri")]
    Uri,
    #[serde(alias = "Verb")]
    Verb,
    #[serde(alias = "Stage")]
    Stage,
    #[serde(alias = "User")]
    User,
    #[serde(rename = "sourceIPs", alias = "SourceIps")]
    SourceIps,
    #[serde(alias = "UserAgent")]
    UserAgent,
    ImpersonatedUser,
    #[serde(alias = "ResponseStatus")]
    ResponseStatus,
    ProtoPayload,
    Operation,
    Timestamp,
    /// The content of a request, which is not searched for events.
    #[serde(rename = "requestObject", alias = "RequestObject", alias = "annotations")]
    #[serde(alias = "responseObject", alias = "ResponseObject")]
    Content,
    /// A key under which an empty list is an export without events, and not other JSON.
    #[serde(alias = "events", alias = "logEvents", alias = "records", alias = "entries")]
    #[serde(alias = "results", alias = "hits", alias = "data", alias = "result")]
    Items,
    #[serde(other)]
    Other,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct User {
    username: String,
    extra: Option<Box<RawValue>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    code: u16,
}

/// The result of searching a value.
pub(super) enum Found {
    Nothing,
    EmptyList,
    /// A list of events, which are in the tally.
    Counted,
    /// An event that is not in the tally yet, because its record may have it both parsed and as a line.
    Event(Box<Event>),
}

impl Found {
    /// The more complete of two results from one record.
    fn or(self, other: Self) -> Self {
        let rank = |found: &Self| match found {
            Self::Nothing => 0,
            Self::EmptyList => 1,
            Self::Event(event) => 2 + u8::from(!event.user.is_empty()) + u8::from(event.code != 0),
            Self::Counted => u8::MAX,
        };
        if rank(&other) > rank(&self) { other } else { self }
    }
}

/// Adds the events of one value to a tally.
pub(super) struct Walk<'a> {
    tally: &'a mut Tally,
    /// The bytes read since the last item of a list. The reader adds to it.
    item_bytes: &'a Cell<usize>,
    /// The number of strings around this JSON.
    quoting: u8,
    is_item: bool,
}

impl<'a> Walk<'a> {
    pub(super) fn new(tally: &'a mut Tally, item_bytes: &'a Cell<usize>) -> Self {
        Self { tally, item_bytes, quoting: 0, is_item: false }
    }

    /// Returns whether the value is or has an event, or is an empty export.
    pub(super) fn read<'de, D: Deserializer<'de>>(mut self, json: D) -> Result<bool, D::Error> {
        let found = self.child().deserialize(json)?;
        Ok(self.count(&found))
    }

    fn count(&mut self, found: &Found) -> bool {
        if let Found::Event(event) = found {
            self.tally.add(event);
        }
        !matches!(found, Found::Nothing)
    }

    fn child(&mut self) -> Walk<'_> {
        Walk { tally: self.tally, item_bytes: self.item_bytes, quoting: self.quoting, is_item: false }
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = Found;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Found, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = Found;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("audit events")
    }

    fn visit_unit<E: Error>(self) -> Result<Found, E> {
        Ok(Found::Nothing)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Found, E> {
        Ok(Found::Nothing)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Found, E> {
        Ok(Found::Nothing)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Found, E> {
        Ok(Found::Nothing)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Found, E> {
        Ok(Found::Nothing)
    }

    fn visit_str<E: Error>(mut self, text: &str) -> Result<Found, E> {
        if self.quoting == MAX_QUOTING || !text.contains('{') {
            return Ok(Found::Nothing);
        }
        self.quoting += 1;
        let mut json = serde_json::Deserializer::from_slice(without_prefix(text.as_bytes()));
        Ok(self.deserialize(&mut json).unwrap_or(Found::Nothing))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Found, A::Error> {
        let mut has_events = false;
        let mut others = 0;
        while let Some(item) = items.next_element_seed(Walk { is_item: true, ..self.child() })? {
            has_events |= matches!(item, Found::Event(_) | Found::Counted);
            others += u64::from(!self.count(&item));
            self.item_bytes.set(0);
        }
        if !has_events {
            return Ok(if others == 0 { Found::EmptyList } else { Found::Nothing });
        }
        // A list within a list is a row of a table, whose other items are columns such as the time.
        if !self.is_item {
            self.tally.unreadable += others;
        }
        Ok(Found::Counted)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Found, A::Error> {
        let mut event = Event::default();
        let mut payload = Payload::default();
        let mut operation = Operation::default();
        let mut timestamp = String::new();
        let mut inner = Found::Nothing;
        while let Some(key) = map.next_key::<Key>()? {
            let may_be_envelope = !event.has_request() || event.user.is_empty();
            match key {
                Key::Id => event.id = field(&mut map)?,
                Key::RequestReceivedTimestamp => event.received = field(&mut map)?,
                Key::StageTimestamp => event.stage_time = field(&mut map)?,
                Key::Uri => event.uri = map.next_value()?,
                Key::Verb => event.verb = map.next_value()?,
                Key::Stage => event.stage = map.next_value()?,
                Key::User => {
                    let User { username, extra } = field(&mut map)?;
                    event.user = username;
                    event.user_extra = extra.map_or_default(|extra| extra.get().to_owned());
                }
                Key::SourceIps => event.source_ips = field(&mut map)?,
                Key::UserAgent => event.user_agent = field(&mut map)?,
                Key::ImpersonatedUser => event.is_impersonated = map.next_value::<Option<User>>()?.is_some(),
                Key::ResponseStatus => event.code = field::<Status, _>(&mut map)?.code,
                Key::ProtoPayload => payload = field(&mut map)?,
                Key::Operation => operation = field(&mut map)?,
                Key::Timestamp => timestamp = field(&mut map)?,
                Key::Items | Key::Other if may_be_envelope => match (key, map.next_value_seed(self.child())?)
                {
                    (Key::Other, Found::EmptyList) => {}
                    (_, found) => inner = inner.or(found),
                },
                Key::Items | Key::Other | Key::Content => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        let own = if event.has_request() { Some(event) } else { payload.into_event(operation, timestamp) };
        Ok(own.map_or(Found::Nothing, |event| Found::Event(Box::new(event))).or(inner))
    }
}

/// The next value, which a query may export as a string of JSON. An envelope may use the same key for another
/// type, which gives the default.
fn field<'de, T: Default + DeserializeOwned, A: MapAccess<'de>>(map: &mut A) -> Result<T, A::Error> {
    let raw: Box<RawValue> = map.next_value()?;
    let unquoted = |_| serde_json::from_str::<T>(&serde_json::from_str::<String>(raw.get())?);
    Ok(serde_json::from_str(raw.get()).or_else(unquoted).unwrap_or_default())
}

/// Strips the text before a line's JSON: a time, a node, `[pod/name]`, Loki's `{job="a"}`, or the byte order mark
/// of a concatenated file.
pub(super) fn without_prefix(line: &[u8]) -> &[u8] {
    let text = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii_start();
    let has_time = text.first().is_some_and(u8::is_ascii_digit);
    let opens_object =
        |at: &usize| text[at + 1..].trim_ascii_start().first().map_or(has_time, |&next| next == b'"');
    let (prefix, json) = text.split_at(memchr::memchr_iter(b'{', text).find(opens_object).unwrap_or(0));
    let count = |bracket| memchr::memchr_iter(bracket, prefix).count();
    if prefix.starts_with(b"[") && count(b'[') > count(b']') { text } else { json }
}
