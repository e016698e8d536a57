//! Compares every byte of a watch or of a list's items with the script, in constant memory.

use std::sync::Arc;

use anyhow::{Result, ensure};

use super::script::Script;

/// The expected bytes of a response, as a series of pieces that are generated on demand.
pub struct ExactStream {
    pieces: Box<dyn Iterator<Item = String> + Send>,
    /// The piece that is being received; `None` after the last.
    piece: Option<String>,
    /// Bytes received of it.
    offset: usize,
}

impl ExactStream {
    /// The events of the watch that [`Script::watch`] gives this watcher. Each is one piece.
    pub fn of_watch(script: Arc<Script>, watcher: u64) -> Self {
        let nodes = script.shape().nodes;
        Self::new((0..).map(move |index: u64| {
            let mut line = String::with_capacity(2 * script.shape().bytes);
            script.push_line(&mut line, watcher % nodes + index * nodes);
            line
        }))
    }

    /// The rest of a list after `"items":[`: the objects with these numbers, at the given
    /// [revisions](Script::revisions).
    pub fn of_items(
        script: Arc<Script>,
        revisions: Arc<[u64]>,
        numbers: impl Iterator<Item = u64> + Send + 'static,
    ) -> Self {
        let items = numbers.enumerate().map(move |(index, number)| {
            let mut item = String::with_capacity(2 * script.shape().bytes);
            item.push_str(if index == 0 { "{" } else { ",{" });
            script.push_fields(&mut item, number, revisions[number as usize]);
            item + "}"
        });
        Self::new(items.chain(["]}\n".to_owned()]))
    }

    fn new(mut pieces: impl Iterator<Item = String> + Send + 'static) -> Self {
        let piece = pieces.next();
        Self { pieces: Box::new(pieces), piece, offset: 0 }
    }

    /// Verifies the next bytes, and returns the number of pieces that they complete.
    pub fn verify(&mut self, mut chunk: &[u8]) -> Result<u64> {
        let mut completed = 0;
        while !chunk.is_empty() {
            let expected = &self.piece.as_deref().unwrap_or_default().as_bytes()[self.offset..];
            let (part, rest) = chunk.split_at(chunk.len().min(expected.len()));
            ensure!(
                !part.is_empty() && expected.starts_with(part),
                "expected: {:.300}\ngot: {:.300}",
                String::from_utf8_lossy(expected),
                String::from_utf8_lossy(chunk)
            );
            if part.len() == expected.len() {
                self.piece = self.pieces.next();
                self.offset = 0;
                completed += 1;
            } else {
                self.offset += part.len();
            }
            chunk = rest;
        }
        Ok(completed)
    }

    /// Whether all expected bytes have arrived.
    pub fn is_complete(&self) -> bool {
        self.piece.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::harness::scripted::{CollectionShape, LISTED_AT, Resource};

    fn script() -> Arc<Script> {
        Arc::new(Script::new(Resource::PODS, CollectionShape { objects: 8, bytes: 500, nodes: 4 }))
    }

    fn is_exact(items: &str, updates: u64) -> bool {
        let mut stream = ExactStream::of_items(script(), script().revisions(updates), 0..8);
        items.as_bytes().chunks(7).all(|chunk| stream.verify(chunk).is_ok()) && stream.is_complete()
    }

    #[test]
    fn changed_missing_extra_and_stale_items_are_rejected() {
        let items = |count| script().page(0, count).split_once(r#""items":["#).unwrap().1.to_owned() + "\n";
        let all = items(8);
        assert!(is_exact(&all, 0));
        assert!(!is_exact(&all, 1));
        for wrong in [all.replacen("abcdef", "abcdeF", 1), items(7), all[..900].to_owned(), all.clone() + "{"]
        {
            assert!(!is_exact(&wrong, 0), "{wrong}");
        }
    }

    #[test]
    fn revisions_are_those_of_the_last_updates() {
        // The stride is 7 modulo 8, and the ninth update reaches the first object again.
        let ages: Vec<_> = script().revisions(9).iter().map(|rv| rv - LISTED_AT.get()).collect();
        assert_eq!(ages, [9, 8, 7, 6, 5, 4, 3, 2]);
    }

    #[test]
    fn a_watch_must_have_each_of_its_updates_once() {
        let events = |updates: &[u64]| {
            let mut lines = String::new();
            updates.iter().for_each(|update| script().push_line(&mut lines, *update));
            ExactStream::of_watch(script(), 1).verify(lines.as_bytes()).ok()
        };
        assert_eq!([events(&[1, 5, 9]), events(&[1, 9]), events(&[1, 1])], [Some(3), None, None]);
    }
}
