//! Spreads the bits of an FNV hash, whose last input bytes barely affect the high bits.

/// The 64-bit finalizer of MurmurHash3: a bijection in which every input bit affects every output bit.
pub fn mix(mut hash: u64) -> u64 {
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ hash >> 33
}
