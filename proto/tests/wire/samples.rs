//! One sample of every message type and variant, with every field set in at least one. The golden files are
//! recorded from these, and a test checks that they cover the `.proto` files.

use std::sync::Arc;

use weir_core::interest::{Interest, Scope};
use weir_core::message::{
    Change, ChangeKind, CountRequest, Credit, Delivery, EventKind, FromNode as NodeMessage, InterestEvent,
    ListChunk, ListId, LogRequest, NamesEdit, ObjectCount, Open as CoreOpen, OpenId, ShardReadError,
    SnapshotChunk, SnapshotRequest, SnapshotStart,
};
use weir_core::mirror::{BookmarkTemplate, JsonForm, MirrorFacts, MirrorSpec};
use weir_core::object::ObjectSchema;
use weir_core::release::{ContentRelease, MirrorDigest, Release, ReleaseAnnouncement};
use weir_core::selector::{CustomFields, FieldTable, FieldTarget, FieldTerm, LabelSelector};
use weir_core::shard_selector::ShardSelector;
use weir_core::window::Window;
use weir_core::{
    Fingerprint, History, MirrorId, Object, ObjectEntry, ObjectKey, ResourceVersion, Slot, SlotSet, SourceId,
    Statement,
};
use weir_proto::feed::{Entry, FeedResponse, Proof, Prove, Subscribe, Subscribed};
use weir_proto::read::{
    Count, CountResponse, EntryChunk, List, ListResponse, Log, LogResponse, MirrorWindow, WindowRequest,
    Windows,
};
use weir_proto::session::{
    Attached, FlushEntry, FromNode, MirrorNumber, Names, Open, Registration, ToNode, UnmirroredReason,
    Witness,
};
use weir_proto::{MirrorRange, Protocol, ProtocolRange};

use crate::kinds::AnyMessage;

/// Restored three times.
const HISTORY: History = History::new(3);

pub(crate) fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

pub(crate) fn pods() -> MirrorId {
    MirrorId::json("", "v1", "pods")
}

pub(crate) fn gauges() -> MirrorId {
    MirrorId::json("metering.weir.test", "v1beta2", "gauges")
}

pub(crate) fn spec_of(id: MirrorId, custom: Option<&CustomFields>) -> MirrorSpec {
    let table = FieldTable::of(&id.resource, custom);
    MirrorSpec {
        kind: "Kind".into(),
        is_namespaced: custom.is_none_or(|custom| custom.is_namespaced),
        form: if custom.is_some() { JsonForm::Custom } else { JsonForm::BuiltIn },
        schema: Arc::new(ObjectSchema::new(table).unwrap()),
        id,
    }
}

pub(crate) fn object(namespace: &str, name: &str, at: u64) -> Arc<Object> {
    let namespace =
        if namespace.is_empty() { String::new() } else { format!(r#""namespace":"{namespace}","#) };
    let json = format!(
        r#"{{"metadata":{{"name":"{name}",{namespace}"uid":"uid-{name}","resourceVersion":"{at}","labels":{{"app":"web"}}}},"spec":{{"nodeName":"n1"}}}}"#
    );
    Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::bare()).unwrap())
}

fn facts() -> MirrorFacts {
    let bookmark = BookmarkTemplate::composed(&spec_of(pods(), None));
    MirrorFacts {
        list_kind: "PodList".into(),
        warnings: vec![r#"299 - "old""#.into()],
        has_unknown_list_fields: false,
        bookmark,
    }
}

fn release() -> Release {
    Release::named("v1.37.2")
}

fn range() -> MirrorRange {
    let mut slots = SlotSet::of_shard(1, 4);
    slots.insert(Slot::new(0));
    MirrorRange { mirror: gauges(), slots }
}

fn interest(table: &FieldTable) -> Arc<Interest> {
    let term = |target, is_negated, value: &str| FieldTerm { target, is_negated, value: value.into() };
    assert!(!table.fields().is_empty(), "a term by path needs a field");
    Arc::new(Interest::new(
        Scope { namespace: Some("default".into()), name: Some("web-0".into()) },
        LabelSelector::parse("app=web,tier notin (a,b),!gone,size>3").unwrap(),
        vec![
            term(FieldTarget::Name, false, "web-0"),
            term(FieldTarget::Namespace, true, "other"),
            term(FieldTarget::Field(0), false, "n1"),
            term(FieldTarget::NeverSet, true, ""),
        ],
        Some(ShardSelector::parse("shardRange(object.metadata.uid, '0x0', '0x8000000000000000')").unwrap()),
    ))
}

fn registration() -> Registration {
    Registration { mirror: MirrorNumber::new(3).unwrap(), id: OpenId(70) }
}

fn feed_responses() -> Vec<AnyMessage> {
    let custom =
        CustomFields { is_namespaced: true, json_paths: vec![".spec.color".into(), ".spec.size".into()] };
    let subscribed = |spec, facts| {
        let protocol = Protocol::V1;
        let source = SourceId(0x0102_0304_0506_0708);
        FeedResponse::Subscribed(Subscribed {
            protocol,
            source,
            at: rv(1_000),
            spec,
            facts,
            history: HISTORY,
        })
    };
    let changes = vec![
        Change { rv: rv(11), kind: ChangeKind::Put, object: object("default", "web-0", 11) },
        Change { rv: rv(12), kind: ChangeKind::Delete, object: object("", "web-1", 12) },
    ];
    let statement = Statement::new(SourceId(7), rv(10), rv(12), changes).unwrap();
    let digest = MirrorDigest::of_sums(rv(12), Box::new(std::array::from_fn(|slot| 1_000_003 * slot as u64)));
    let chunk = ListChunk {
        list: ListId(9),
        at: rv(500),
        seq: 2,
        is_last: true,
        objects: vec![object("a", "x", 3), object("b", "y", 400)],
    };
    [
        subscribed(spec_of(pods(), None), None),
        subscribed(spec_of(gauges(), Some(&custom)), Some(facts())),
        FeedResponse::Statement { range: range(), statement },
        FeedResponse::List { source: SourceId(8), chunk },
        FeedResponse::Restored(HISTORY),
        FeedResponse::Facts(facts()),
        FeedResponse::Facts(MirrorFacts { has_unknown_list_fields: true, ..facts() }),
        FeedResponse::Written(ReleaseAnnouncement { release: release(), digest: None }),
        FeedResponse::Written(ReleaseAnnouncement { release: release(), digest: Some(digest) }),
    ]
    .map(AnyMessage::FeedResponse)
    .into()
}

fn feed() -> Vec<AnyMessage> {
    let subscribed = |after, writer| Subscribe {
        versions: ProtocolRange::OURS,
        range: range(),
        after,
        history: HISTORY,
        writer,
    };
    let subscribe = |after| AnyMessage::Subscribe(subscribed(after, None));
    let written = |writer| AnyMessage::Subscribe(subscribed(Some(rv(10)), Some(writer)));
    let scope = Scope { namespace: Some("default".into()), name: None };
    let entry = |digest| {
        Some(vec![Entry {
            key: ObjectKey::new("default", "web-0"),
            uid: "uid-web-0".into(),
            rv: rv(11),
            digest,
        }])
    };
    let prove = Prove { scope, wants_entries: true, wants_catch_up: true, ..Prove::revision(pods()) };
    let invalidating = Prove { wants_digests: true, invalid_history: Some(HISTORY), ..prove.clone() };
    let partial = Prove { scope: Default::default(), part: Some(prove.scope.clone()), ..prove.clone() };
    let with_tick = Prove { wants_tick: true, ..Prove::revision(pods()) };
    let response =
        |entries| Proof { source: SourceId(7), revision: rv(90), asked_at: rv(80), entries, can_tick: false };
    let proof = |entries| AnyMessage::Proof(response(entries));
    let mut samples = vec![
        subscribe(None),
        subscribe(Some(rv(10))),
        written(ContentRelease::Release(release())),
        written(ContentRelease::Others),
        AnyMessage::Prove(prove),
        AnyMessage::Prove(invalidating),
        AnyMessage::Prove(with_tick),
        AnyMessage::Prove(partial),
        AnyMessage::Prove(Prove { compares_bytes: true, ..Prove::revision(pods()) }),
        proof(None),
        proof(entry(None)),
        proof(entry(Some(0x0123_4567_89ab_cdef))),
        AnyMessage::Proof(Proof { can_tick: true, ..response(None) }),
    ];
    samples.extend(feed_responses());
    samples
}

fn to_node() -> Vec<AnyMessage> {
    let spec = spec_of(pods(), None);
    let table = spec.schema.table();
    let core = |interest| CoreOpen { id: OpenId(70), interest, slots: SlotSet::ALL, credit: Credit(256) };
    let everything = Arc::new(Interest::everything());
    let mut named = Open::of(registration().mirror, &core(everything), table).unwrap();
    named.names = Some(vec![ObjectKey::new("default", "web-0"), ObjectKey::new("", "node-1")]);
    let mut open = Open::of(registration().mirror, &core(interest(table)), table).unwrap();
    open.witness = Some(Witness::of(&object("default", "web-0", 11)));
    let names = Names {
        registration: registration(),
        edit: NamesEdit::FIRST.next(),
        added: vec![ObjectKey::new("default", "web-1")],
        removed: vec![ObjectKey::new("default", "web-0")],
    };
    [
        ToNode::Hello(ProtocolRange::OURS),
        ToNode::Attach(pods()),
        ToNode::Detach(registration().mirror),
        ToNode::Open(open),
        ToNode::Open(named),
        ToNode::Close(registration()),
        ToNode::Credit(registration(), Credit(16)),
        ToNode::Names(names),
        ToNode::Reach(registration().mirror, rv(21)),
    ]
    .map(AnyMessage::ToNode)
    .into()
}

fn flush() -> FromNode {
    let delivery = Delivery {
        rv: rv(21),
        present: Some(object("default", "web-0", 21)),
        gone: Some(object("default", "web-0", 21)),
        tags: vec![
            (OpenId(1), EventKind::Added),
            (OpenId(2), EventKind::Modified),
            (OpenId(3), EventKind::Deleted),
        ],
    };
    let statement = Statement::new(SourceId(7), rv(20), rv(25), vec![delivery]).unwrap();
    let frontier = Statement::nothing(SourceId(7), rv(25), rv(30));
    let id = OpenId(70);
    let entries = [
        FlushEntry::Node(NodeMessage::Live { id, at: rv(20) }),
        FlushEntry::Node(NodeMessage::Statement(statement)),
        FlushEntry::Node(NodeMessage::NotMine(id)),
        FlushEntry::Node(NodeMessage::Left { id, at: rv(25) }),
        FlushEntry::Node(NodeMessage::TooOld(id)),
        FlushEntry::Node(NodeMessage::Restored { highest: rv(25), history: HISTORY }),
        FlushEntry::Node(NodeMessage::History(HISTORY)),
        FlushEntry::Floor(rv(12)),
        FlushEntry::Node(NodeMessage::Named { id, edit: NamesEdit::FIRST, at: rv(25) }),
        FlushEntry::Node(NodeMessage::Statement(frontier)),
    ];
    FromNode::Flush(entries.map(|entry| (registration().mirror, entry)).into())
}

fn from_node() -> Vec<AnyMessage> {
    let attached = |facts| {
        FromNode::Attached(Attached {
            mirror: registration().mirror,
            spec: spec_of(pods(), None),
            facts,
            history: HISTORY,
        })
    };
    [
        FromNode::Welcome { protocol: Protocol::V1, slots: range().slots },
        attached(None),
        attached(Some(facts())),
        FromNode::Unmirrored { mirror: pods(), reason: UnmirroredReason::Aggregated },
        FromNode::Facts(registration().mirror, facts()),
        flush(),
    ]
    .map(AnyMessage::FromNode)
    .into()
}

fn read_requests() -> Vec<AnyMessage> {
    let spec = spec_of(pods(), None);
    let table = spec.schema.table();
    let list = |from, max_objects| {
        let request = SnapshotRequest {
            history: HISTORY,
            interest: interest(table),
            slots: SlotSet::ALL,
            at: rv(30),
            from,
            max_objects,
        };
        List::of(&pods(), &request, table).unwrap()
    };
    let log = LogRequest {
        history: HISTORY,
        interest: interest(table),
        slots: SlotSet::ALL,
        after: rv(20),
        to: rv(30),
    };
    let key = ObjectKey::new("default", "web-0");
    let count = |interest| CountRequest {
        history: HISTORY,
        interest,
        slots: range().slots,
        at: rv(30),
        from: Some(SnapshotStart::Behind(key.clone())),
        at_most: 1_000,
    };
    let all = Arc::new(Interest::all_of(Scope { namespace: Some("default".into()), name: None }));
    let [in_scope, in_interest] = [
        AnyMessage::Count(Count::of(&gauges(), &count(all), table).unwrap()),
        AnyMessage::Count(Count::of(&pods(), &count(interest(table)), table).unwrap()),
    ];
    vec![
        AnyMessage::List(list(None, usize::MAX)),
        AnyMessage::List(list(Some(SnapshotStart::At("default/web".into())), 500)),
        AnyMessage::List(list(Some(SnapshotStart::Behind(key.clone())), 1)),
        AnyMessage::List(List { max_entries: 512, ..list(None, 64) }),
        AnyMessage::Log(Log::of(&pods(), &log, table).unwrap()),
        in_scope,
        in_interest,
        AnyMessage::WindowRequest(WindowRequest(vec![pods(), gauges()])),
    ]
}

fn responses() -> Vec<AnyMessage> {
    let chunk = |next| {
        let objects = vec![object("default", "web-0", 11), object("default", "web-1", 12)];
        AnyMessage::ListResponse(ListResponse::Chunk(SnapshotChunk { objects, next }))
    };
    let event = |kind, at| InterestEvent { rv: rv(at), kind, object: object("default", "web-0", at) };
    let events =
        vec![event(EventKind::Added, 21), event(EventKind::Modified, 22), event(EventKind::Deleted, 29)];
    let statement = Statement::new(SourceId(7), rv(20), rv(30), events).unwrap();
    let window = Window { floor: rv(20), frontier: rv(30) };
    let of = |mirror, window| {
        let writer = ContentRelease::Unknown;
        MirrorWindow { mirror, source: SourceId(7), window, history: HISTORY, writer }
    };
    let mirrors = vec![of(pods(), Some(window)), of(gauges(), None)];
    let written = MirrorWindow { writer: ContentRelease::Release(release()), ..mirrors[0].clone() };
    let mut samples = vec![
        chunk(Some(ObjectKey::new("default", "web-1"))),
        chunk(None),
        AnyMessage::LogResponse(LogResponse::Statement { range: range(), statement }),
        AnyMessage::LogResponse(LogResponse::Error(ShardReadError::TooOld { floor: rv(20) })),
        AnyMessage::CountResponse(CountResponse::Counted(ObjectCount { objects: 1_234, list_bytes: 0 })),
        AnyMessage::CountResponse(CountResponse::Error(ShardReadError::Empty)),
        AnyMessage::CountResponse(CountResponse::Counted(ObjectCount {
            objects: 1_234,
            list_bytes: 9_876_543,
        })),
        AnyMessage::Windows(Windows { slots: range().slots, mirrors }),
        AnyMessage::Windows(Windows { slots: range().slots, mirrors: vec![written] }),
    ];
    let errors = [
        ShardReadError::TooOld { floor: rv(20) },
        ShardReadError::NotReached { frontier: rv(30) },
        ShardReadError::NotMine,
        ShardReadError::Empty,
    ];
    samples.extend(errors.map(ListResponse::Error).map(AnyMessage::ListResponse));
    let key = ObjectKey::new("default", "web-0");
    let fingerprint = Fingerprint { uid_hash: 1, rv: rv(11), length: 300, digest: 2 };
    let entry = ObjectEntry { key: key.clone(), fingerprint };
    let chunks = [Some(key), None].map(|next| EntryChunk { entries: vec![entry.clone()], next });
    samples.extend(chunks.map(ListResponse::Entries).map(AnyMessage::ListResponse));
    samples
}

/// All samples, in the order of their files.
pub(crate) fn samples() -> Vec<AnyMessage> {
    [feed(), to_node(), from_node(), read_requests(), responses()].concat()
}

/// All samples with their file names: the message type and a sequence number within that type.
pub(crate) fn files() -> Vec<(String, AnyMessage)> {
    let samples = samples();
    let number = |index: usize| {
        samples[..index].iter().filter(|before| before.kind() == samples[index].kind()).count() + 1
    };
    let name = |index: usize| format!("{}.{}.bin", samples[index].kind(), number(index));
    (0..samples.len()).map(|index| (name(index), samples[index].clone())).collect()
}
