//! The allocator and its options.
//!
//! Freed memory is not kept for jemalloc's default of 10 s, because memory that weir has shed would still
//! count against the container's limit. Huge pages for the heap would help only a few workloads, and hold
//! memory in units of 2 MiB.

/// jemalloc releases memory after bursts and keeps idle connections small.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A background thread returns freed memory to the system within two seconds, so the buffers of one probe last
/// until the next. Thread caches are trimmed after each 4 MiB: a few requests allocate the default of 64 KiB.
/// Only the allocator's own metadata uses huge pages, once it has grown.
#[expect(unsafe_code, reason = "the allocator reads its options from a symbol with this name")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static MALLOC_CONF: &[u8] = b"background_thread:true,dirty_decay_ms:2000,muzzy_decay_ms:0,\
    tcache_gc_incr_bytes:4194304,metadata_thp:auto\0";

#[test]
#[expect(unsafe_code, reason = "the crate has no wrapper for this option")]
fn the_allocator_has_read_its_options() {
    use tikv_jemalloc_ctl::{Access, Name};

    // SAFETY: the option is a read-only size_t.
    let interval = unsafe { Name::<usize>::from_c_str(c"opt.tcache_gc_incr_bytes") }.unwrap();
    assert_eq!(interval.read().unwrap(), 4 << 20);
}
