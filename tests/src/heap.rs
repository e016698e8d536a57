//! The size of the heap, which jemalloc counts without unsafe code.

pub use tikv_jemallocator::Jemalloc;

/// The allocated bytes of a program whose global allocator is [`Jemalloc`].
pub fn allocated_bytes() -> tikv_jemalloc_ctl::Result<usize> {
    tikv_jemalloc_ctl::epoch::advance()?;
    tikv_jemalloc_ctl::stats::allocated::read()
}
