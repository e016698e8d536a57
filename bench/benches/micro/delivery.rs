//! Benchmark of delivering one event from a hub to its watchers' bodies. It allocates for one encoding,
//! however many watchers there are.

use std::cell::RefCell;
use std::sync::Arc;

use divan::Bencher;
use divan::counter::ItemsCount;
use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use weir_bench::harness::mirror::{LocalMirror, puts};
use weir_bench::harness::pods::{PodBytes, PodMirror};
use weir_core::interest::Interest;
use weir_core::message::FeedMessage;
use weir_core::mirror::MirrorEncoding;
use weir_core::{ResourceVersion, WindowBounds};
use weir_daemon::Lifecycle;

const SIZE: PodBytes = PodBytes::about(7_000);

/// Each watcher takes the event and waits for the next.
#[divan::bench(args = [1, 1_000], sample_size = 1, sample_count = 200)]
fn deliver(bencher: Bencher<'_, '_>, watchers: usize) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("the runtime starts");
    let _entered = runtime.enter();
    let pods = PodMirror::encoded(MirrorEncoding::PROTOBUF);
    let mirror = LocalMirror::new(1, WindowBounds::default());
    let lifecycle = Lifecycle::new();
    let everything = Arc::new(Interest::everything());
    let first = ResourceVersion::new(1);
    mirror.fill(first, std::iter::empty());
    mirror.start(&lifecycle);
    runtime.block_on(mirror.reached(first));
    let mut bodies: Vec<_> =
        (0..watchers).map(|_| mirror.watch_body(&pods, &everything, first, None)).collect();
    let at = RefCell::new(first);
    let write = || {
        let after = at.replace_with(|at| at.next());
        let statement = FeedMessage::Statement(puts(after, pods.objects(1, after.next(), SIZE)));
        mirror.nodes[0].on_feed(statement, Default::default()).expect("the messages are contiguous");
        runtime.block_on(mirror.reached(after.next()));
        // The hub may briefly coalesce events.
        runtime.block_on(tokio::time::sleep(std::time::Duration::from_millis(3)));
    };
    bencher.counter(ItemsCount::new(watchers)).with_inputs(write).bench_local_values(|()| {
        for body in &mut bodies {
            assert!(body.frame().now_or_never().is_some() && body.frame().now_or_never().is_none());
        }
    });
}
