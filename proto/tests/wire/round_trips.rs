//! Every valid message survives a round trip. Messages are compared by their `Debug` output, which has every
//! field.

use proptest::collection::{btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use weir_core::message::{
    Credit, FromNode as NodeMessage, ListChunk, ListId, NamesEdit, ObjectCount, OpenId, SnapshotChunk,
    SnapshotStart,
};
use weir_core::release::{ContentRelease, MirrorDigest, Release, ReleaseAnnouncement};
use weir_core::window::Window;
use weir_core::{History, ObjectKey};
use weir_proto::feed::{Entry, FeedResponse, Proof, Prove, Subscribe, Subscribed};
use weir_proto::read::{
    Count, CountResponse, List, ListResponse, Log, LogResponse, MirrorWindow, WindowRequest, Windows,
};
use weir_proto::session::{
    Attached, FlushEntry, FromNode, MirrorNumber, Names, Open, Registration, ToNode, UnmirroredReason,
    Witness,
};
use weir_proto::{Protocol, ProtocolRange};

use crate::kinds::AnyMessage;
use crate::parts::{
    change, delivery, facts, interest, interest_event, key, mirror, objects, range, read_error, scope, slots,
    source, spec, statement, version,
};

fn history() -> BoxedStrategy<History> {
    any::<u32>().prop_map(|number| History::new(number.into())).boxed()
}

fn writer() -> BoxedStrategy<ContentRelease> {
    let release = any::<u64>()
        .prop_map(|number| Release::new(number).map_or(ContentRelease::Unknown, ContentRelease::Release));
    prop_oneof![release, Just(ContentRelease::Others)].boxed()
}

fn written() -> BoxedStrategy<ReleaseAnnouncement> {
    let digest = (version(), vec(any::<u64>(), 256))
        .prop_map(|(at, sums)| MirrorDigest::of_sums(at, sums.into_boxed_slice().try_into().unwrap()));
    (1u64.., option::of(digest))
        .prop_map(|(release, digest)| ReleaseAnnouncement { release: Release::new(release).unwrap(), digest })
        .boxed()
}

fn feed_response() -> BoxedStrategy<FeedResponse> {
    let subscribed = (source(), version(), spec(), option::of(facts()), history()).prop_map(|message| {
        let (source, at, spec, facts, history) = message;
        FeedResponse::Subscribed(Subscribed { protocol: Protocol::V1, source, at, spec, facts, history })
    });
    let chunk =
        (any::<(u64, u32, bool)>(), version(), objects()).prop_map(|((list, seq, is_last), at, objects)| {
            ListChunk { list: ListId(list), at, seq, is_last, objects }
        });
    prop_oneof![
        subscribed,
        (range(), statement(change))
            .prop_map(|(range, statement)| FeedResponse::Statement { range, statement }),
        (source(), chunk).prop_map(|(source, chunk)| FeedResponse::List { source, chunk }),
        history().prop_map(FeedResponse::Restored),
        facts().prop_map(FeedResponse::Facts),
        written().prop_map(FeedResponse::Written)
    ]
    .boxed()
}

fn feed() -> BoxedStrategy<AnyMessage> {
    let versions = (1u32.., 0u32..3)
        .prop_map(|(oldest, more)| ProtocolRange::new(oldest, oldest.saturating_add(more)).unwrap());
    let subscribe = (versions, range(), option::of(version()), history(), option::of(writer())).prop_map(
        |(versions, range, after, history, writer)| Subscribe { versions, range, after, history, writer },
    );
    let prove = (mirror(), scope(), any::<[bool; 5]>(), option::of(history()), option::of(scope())).prop_map(
        |(
            mirror,
            scope,
            [wants_entries, wants_catch_up, wants_digests, wants_tick, compares_bytes],
            invalid_history,
            part,
        )| Prove {
            mirror,
            scope,
            wants_entries,
            wants_catch_up,
            wants_digests,
            invalid_history,
            wants_tick,
            part,
            compares_bytes,
        },
    );
    let entry = (key(), ".{1,9}", version(), option::of(any::<u64>()))
        .prop_map(|(key, uid, rv, digest)| Entry { key, uid: uid.into(), rv, digest });
    let proof = (source(), version(), version(), option::of(vec(entry, 0..4)), any::<bool>()).prop_map(
        |(source, revision, asked_at, entries, can_tick)| Proof {
            source,
            revision,
            asked_at,
            entries,
            can_tick,
        },
    );
    prop_oneof![
        subscribe.prop_map(AnyMessage::Subscribe),
        feed_response().prop_map(AnyMessage::FeedResponse),
        prove.prop_map(AnyMessage::Prove),
        proof.prop_map(AnyMessage::Proof)
    ]
    .boxed()
}

fn number() -> BoxedStrategy<MirrorNumber> {
    (1u32..).prop_map(|number| MirrorNumber::new(number).unwrap()).boxed()
}

fn registration() -> BoxedStrategy<Registration> {
    (number(), any::<u64>()).prop_map(|(mirror, id)| Registration { mirror, id: OpenId(id) }).boxed()
}

fn edit() -> BoxedStrategy<NamesEdit> {
    (0usize..4).prop_map(|times| (0..times).fold(NamesEdit::FIRST, |edit, _| edit.next())).boxed()
}

fn open() -> BoxedStrategy<Open> {
    let witness = (version(), "[a-z0-9-]{1,9}", any::<u64>()).prop_map(|(rv, uid, hash)| Witness {
        rv,
        uid: uid.into(),
        hash,
    });
    (registration(), interest(), slots(), any::<u32>(), option::of(witness), option::of(vec(key(), 0..3)))
        .prop_map(|(registration, interest, slots, credit, witness, names)| Open {
            registration,
            interest,
            slots,
            credit: Credit(credit),
            witness,
            names,
        })
        .boxed()
}

fn to_node() -> BoxedStrategy<ToNode> {
    let names = (registration(), edit(), btree_set(key(), 0..6), 0usize..6).prop_map(
        |(registration, edit, keys, at)| {
            let mut added: Vec<ObjectKey> = keys.into_iter().collect();
            let removed = added.split_off(at.min(added.len()));
            Names { registration, edit, added, removed }
        },
    );
    prop_oneof![
        Just(ToNode::Hello(ProtocolRange::OURS)),
        mirror().prop_map(ToNode::Attach),
        number().prop_map(ToNode::Detach),
        open().prop_map(ToNode::Open),
        registration().prop_map(ToNode::Close),
        (registration(), any::<u32>()).prop_map(|(of, more)| ToNode::Credit(of, Credit(more))),
        names.prop_map(ToNode::Names),
        (number(), version()).prop_map(|(mirror, at)| ToNode::Reach(mirror, at))
    ]
    .boxed()
}

fn flush_entry() -> BoxedStrategy<FlushEntry> {
    let id = || any::<u64>().prop_map(OpenId);
    prop_oneof![
        statement(delivery).prop_map(NodeMessage::Statement).prop_map(FlushEntry::Node),
        (id(), version()).prop_map(|(id, at)| FlushEntry::Node(NodeMessage::Live { id, at })),
        id().prop_map(NodeMessage::NotMine).prop_map(FlushEntry::Node),
        (id(), version()).prop_map(|(id, at)| FlushEntry::Node(NodeMessage::Left { id, at })),
        id().prop_map(NodeMessage::TooOld).prop_map(FlushEntry::Node),
        (version(), history()).prop_map(|(highest, history)| FlushEntry::Node(NodeMessage::Restored {
            highest,
            history: history.next()
        })),
        history().prop_map(|history| FlushEntry::Node(NodeMessage::History(history))),
        version().prop_map(FlushEntry::Floor),
        (id(), edit(), version()).prop_map(|(id, edit, at)| FlushEntry::Node(NodeMessage::Named {
            id,
            edit,
            at
        }))
    ]
    .boxed()
}

fn from_node() -> BoxedStrategy<FromNode> {
    let reason = prop::sample::select(vec![
        UnmirroredReason::NotServed,
        UnmirroredReason::NotWatchable,
        UnmirroredReason::Aggregated,
        UnmirroredReason::Unselectable,
        UnmirroredReason::NotEncoded,
        UnmirroredReason::Forbidden,
    ]);
    prop_oneof![
        slots().prop_map(|slots| FromNode::Welcome { protocol: Protocol::V1, slots }),
        (number(), spec(), option::of(facts()), history()).prop_map(|(mirror, spec, facts, history)| {
            FromNode::Attached(Attached { mirror, spec, facts, history })
        }),
        (mirror(), reason).prop_map(|(mirror, reason)| FromNode::Unmirrored { mirror, reason }),
        (number(), facts()).prop_map(|(mirror, facts)| FromNode::Facts(mirror, facts)),
        vec((number(), flush_entry()), 0..5).prop_map(FromNode::Flush)
    ]
    .boxed()
}

fn start() -> BoxedStrategy<Option<SnapshotStart>> {
    option::of(prop_oneof![
        ".{0,9}".prop_map(|text| SnapshotStart::At(text.into())),
        key().prop_map(SnapshotStart::Behind)
    ])
    .boxed()
}

fn read() -> BoxedStrategy<AnyMessage> {
    let max = prop_oneof![1usize..1_000, Just(usize::MAX)];
    let list = (range(), interest(), version(), start(), max.clone(), history(), 0usize..1_000).prop_map(
        |(range, interest, at, from, max_objects, history, max_entries)| List {
            range,
            interest,
            at,
            from,
            max_objects,
            history,
            max_entries,
        },
    );
    let log = (range(), interest(), version(), version(), history()).prop_map(
        |(range, interest, a, b, history)| {
            let after = a.min(b);
            let to = a.max(b);
            Log { range, interest, after, to, history }
        },
    );
    let count = (range(), interest(), version(), start(), max, history()).prop_map(
        |(range, interest, at, from, at_most, history)| Count { range, interest, at, from, at_most, history },
    );
    prop_oneof![
        list.prop_map(AnyMessage::List),
        log.prop_map(AnyMessage::Log),
        count.prop_map(AnyMessage::Count),
        vec(mirror(), 0..4).prop_map(|mirrors| AnyMessage::WindowRequest(WindowRequest(mirrors)))
    ]
    .boxed()
}

fn response() -> BoxedStrategy<AnyMessage> {
    let window = (version(), version()).prop_map(|(a, b)| Window { floor: a.min(b), frontier: a.max(b) });
    let of = (mirror(), source(), option::of(window), history(), writer()).prop_map(
        |(mirror, source, window, history, writer)| MirrorWindow { mirror, source, window, history, writer },
    );
    prop_oneof![
        (objects(), option::of(key())).prop_map(|(objects, next)| AnyMessage::ListResponse(
            ListResponse::Chunk(SnapshotChunk { objects, next })
        )),
        read_error().prop_map(|error| AnyMessage::ListResponse(ListResponse::Error(error))),
        (range(), statement(interest_event)).prop_map(|(range, statement)| AnyMessage::LogResponse(
            LogResponse::Statement { range, statement }
        )),
        read_error().prop_map(|error| AnyMessage::LogResponse(LogResponse::Error(error))),
        (any::<usize>(), any::<u64>()).prop_map(|(objects, list_bytes)| {
            AnyMessage::CountResponse(CountResponse::Counted(ObjectCount { objects, list_bytes }))
        }),
        read_error().prop_map(|error| AnyMessage::CountResponse(CountResponse::Error(error))),
        (slots(), vec(of, 0..3)).prop_map(|(slots, mirrors)| AnyMessage::Windows(Windows { slots, mirrors }))
    ]
    .boxed()
}

fn assert_round_trip(message: &AnyMessage) {
    let read = AnyMessage::read(message.kind(), &message.encode())
        .unwrap_or_else(|error| panic!("{error}: {message:?}"));
    assert_eq!(format!("{read:?}"), format!("{message:?}"));
}

proptest! {
    #[test]
    fn feed_messages(message in feed()) {
        assert_round_trip(&message);
    }

    #[test]
    fn messages_to_a_node(message in to_node()) {
        assert_round_trip(&AnyMessage::ToNode(message));
    }

    #[test]
    fn messages_from_a_node(message in from_node()) {
        assert_round_trip(&AnyMessage::FromNode(message));
    }

    #[test]
    fn read_requests(message in read()) {
        assert_round_trip(&message);
    }

    #[test]
    fn read_responses(message in response()) {
        assert_round_trip(&message);
    }
}
