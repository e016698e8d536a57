//! Decompresses a stream of gzip members. A streaming list is one member from weir, and a series from kube-apiserver.
//!
//! An inflater takes 40 KB, which would be most of an idle watch's memory. So none is kept between members, and a
//! member that is still short is kept as its input and inflated again for the next chunk.

use std::io;

use flate2::{Decompress, FlushDecompress, Status};

const WINDOW_BITS: u8 = 15;
const MAX_REPLAYED_BYTES: u64 = 4_096;

/// The member that has begun and not ended, in one of its two forms.
#[derive(Default)]
pub(super) struct Gunzip {
    inflater: Option<Box<Decompress>>,
    replayed: Vec<u8>,
    /// The output of `replayed`, which the caller already has.
    returned_bytes: usize,
}

impl Gunzip {
    /// Returns all output of a chunk. The next may take long to arrive, so none may stay buffered.
    pub(super) fn push(&mut self, chunk: &[u8]) -> io::Result<Vec<u8>> {
        let input = [&std::mem::take(&mut self.replayed), chunk].concat();
        let mut plain = self.inflate(&input)?;
        plain.drain(..std::mem::take(&mut self.returned_bytes));
        if let Some(inflater) = self.inflater.take_if(|inflater| inflater.total_in() <= MAX_REPLAYED_BYTES) {
            self.replayed = input[input.len() - inflater.total_in() as usize..].to_vec();
            self.returned_bytes = inflater.total_out() as usize;
        }
        Ok(plain)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.inflater.is_none() && self.replayed.is_empty()
    }

    fn inflate(&mut self, mut input: &[u8]) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        while !input.is_empty() || (self.inflater.is_some() && plain.len() == plain.capacity()) {
            let inflater = self.inflater.get_or_insert_with(|| Box::new(Decompress::new_gzip(WINDOW_BITS)));
            plain.reserve(4 * input.len() + 1_024);
            let before = inflater.total_in();
            let status = inflater.decompress_vec(input, &mut plain, FlushDecompress::None)?;
            input = &input[(inflater.total_in() - before) as usize..];
            if status == Status::StreamEnd {
                self.inflater = None;
            }
        }
        Ok(plain)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[test]
    fn every_flush_is_decoded_at_once_and_only_a_long_member_keeps_its_inflater() {
        let long: Vec<_> = (0..5_000_u32).flat_map(u32::to_le_bytes).collect();
        let parts = [
            (b"initial".repeat(9_000), false),
            (b"next".to_vec(), false),
            (long, true),
            (b"last".to_vec(), true),
        ];
        let mut gunzip = Gunzip::default();
        // The end of each member arrives together with the start of the next.
        let mut wire = Vec::new();
        for chunk_bytes in [7, 1_000, 100_000] {
            let mut member = GzEncoder::new(wire, Compression::fast());
            for (part, is_long) in &parts {
                member.write_all(part).and_then(|()| member.flush()).unwrap();
                let flushed = std::mem::take(member.get_mut());
                let plain: Vec<_> =
                    flushed.chunks(chunk_bytes).flat_map(|chunk| gunzip.push(chunk).unwrap()).collect();
                assert!(plain == *part && !gunzip.is_complete());
                assert_eq!(gunzip.inflater.is_some(), *is_long);
            }
            wire = member.finish().unwrap();
        }
        assert!(gunzip.push(&wire).unwrap().is_empty() && gunzip.is_complete());
    }
}
