//! The traversal of a JSON object. It visits each key once and skips values that are not needed. A duplicate
//! key clears everything found under its earlier occurrence, so the last one wins entirely.

use super::cursor::Quoted;
use super::field_paths::PathNode;
use super::{Cursor, FieldPaths, Part, ScanError, ScannedObject, Span, Text};

/// The state of one scan.
pub(super) struct JsonScanner<'a, 'p> {
    cursor: Cursor<'a>,
    paths: &'p FieldPaths,
    found: ScannedObject<'a>,
    has_unsorted_labels: bool,
    stops_at_identity: bool,
}

/// The position of a value within the object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Root,
    At(Part),
    Elsewhere,
}

impl<'a, 'p> JsonScanner<'a, 'p> {
    pub(super) fn new(cursor: Cursor<'a>, paths: &'p FieldPaths) -> Self {
        let found = ScannedObject { fields: vec![None; paths.len()], ..ScannedObject::default() };
        Self { cursor, paths, found, has_unsorted_labels: false, stops_at_identity: false }
    }

    pub(super) fn run(mut self) -> Result<ScannedObject<'a>, ScanError> {
        if self.cursor.peek()? != b'{' {
            return Err(self.cursor.unexpected());
        }
        self.object(Position::Root, Some(self.paths.root()))?;
        self.cursor.end()?;
        if self.has_unsorted_labels {
            self.found.sort_labels();
        }
        Ok(self.found)
    }

    /// Scans only until the name, namespace, UID and resourceVersion are known.
    pub(super) fn identify(mut self) -> Result<ScannedObject<'a>, ScanError> {
        self.stops_at_identity = true;
        self.object(Position::Root, None)?;
        let ScannedObject { type_meta, name, namespace, uid, resource_version, .. } = self.found;
        Ok(ScannedObject { type_meta, name, namespace, uid, resource_version, ..ScannedObject::default() })
    }

    /// True once all four values are found or `metadata` has ended, since a cluster-scoped object has no
    /// namespace.
    fn is_identified(&self) -> bool {
        let ScannedObject { metadata, name, namespace, uid, resource_version, .. } = &self.found;
        !metadata.is_empty() || [name, namespace, uid, resource_version].iter().all(|text| !text.is_empty())
    }

    fn object(&mut self, position: Position, node: Option<&PathNode>) -> Result<(), ScanError> {
        if position == Position::At(Part::Labels) {
            return self.labels(node);
        }
        let mut has_more = self.cursor.open_object()?;
        let start = self.cursor.at();
        let mut first_positions = [Position::Elsewhere; 2];
        for count in 0.. {
            if !has_more {
                break;
            }
            let key = self.cursor.key()?;
            let key = self.cursor.text(key);
            let child_position = position.child(&key.value);
            self.value(child_position, node.and_then(|node| node.key(&key.value)))?;
            if self.stops_at_identity && self.is_identified() {
                break;
            }
            has_more = self.cursor.more(b'}')?;
            if let Some(seen) = first_positions.get_mut(count) {
                *seen = child_position;
                if has_more
                    && count == 1
                    && first_positions == [Position::At(Part::Kind), Position::At(Part::ApiVersion)]
                {
                    self.found.type_meta = Span::new(start, self.cursor.at());
                }
            }
        }
        Ok(())
    }

    fn array(&mut self, node: &PathNode) -> Result<(), ScanError> {
        self.cursor.expect(b'[')?;
        if self.cursor.take(b']')? {
            return Ok(());
        }
        for index in 0.. {
            match node.index(index) {
                Some(child) => self.value(Position::Elsewhere, Some(child))?,
                None => self.cursor.skip_value()?,
            }
            if !self.cursor.more(b']')? {
                break;
            }
        }
        Ok(())
    }

    fn labels(&mut self, node: Option<&PathNode>) -> Result<(), ScanError> {
        let mut has_more = self.cursor.open_object()?;
        while has_more {
            let key = self.cursor.key()?;
            let key = self.cursor.text(key);
            let value = match self.label()? {
                Some(quoted) => self.cursor.text(quoted),
                None => Text::default(),
            };
            self.record_fields(node.and_then(|node| node.key(&key.value)), &value);
            let is_next = self.found.labels.last().is_none_or(|(last, _)| last.value < key.value);
            self.has_unsorted_labels |= !is_next;
            self.found.labels.push((key, value));
            has_more = self.cursor.more(b'}')?;
        }
        Ok(())
    }

    fn value(&mut self, position: Position, node: Option<&PathNode>) -> Result<(), ScanError> {
        self.clear(position, node);
        let first = self.cursor.peek()?;
        let start = self.cursor.at();
        match first {
            b'{' if position.holds_objects() || node.is_some_and(PathNode::has_keys) => {
                self.object(position, node)?;
            }
            b'[' if node.is_some_and(PathNode::has_indexes) => {
                self.array(node.expect("the match guard checked the node"))?;
            }
            b'"' => {
                let quoted = self.cursor.string()?;
                self.record(position, node, quoted);
            }
            b'{' | b'[' => self.cursor.skip_value()?,
            _ => {
                self.cursor.skip_scalar()?;
                if first != b'n' {
                    self.record_fields(node, &self.cursor.raw_since(start));
                }
            }
        }
        if position == Position::At(Part::Metadata) && first == b'{' {
            self.found.metadata = Span::new(start, self.cursor.at());
        }
        position.check(first)
    }

    /// Consumes a label's value. Returns `None` for `null`.
    fn label(&mut self) -> Result<Option<Quoted>, ScanError> {
        match self.cursor.peek()? {
            b'"' => self.cursor.string().map(Some),
            b'n' => self.cursor.skip_scalar().map(|()| None),
            _ => {
                self.cursor.skip_value()?;
                Err(ScanError::WrongType(Part::Labels))
            }
        }
    }

    fn record(&mut self, position: Position, node: Option<&PathNode>, quoted: Quoted) {
        let found = &mut self.found;
        let slot = match position {
            Position::At(Part::Kind) => Some(&mut found.kind),
            Position::At(Part::ApiVersion) => Some(&mut found.api_version),
            Position::At(Part::Name) => Some(&mut found.name),
            Position::At(Part::Namespace) => Some(&mut found.namespace),
            Position::At(Part::Uid) => Some(&mut found.uid),
            Position::At(Part::ResourceVersion) => Some(&mut found.resource_version),
            Position::At(Part::Metadata | Part::Labels) | Position::Root | Position::Elsewhere => None,
        };
        if let Some(slot) = slot {
            *slot = self.cursor.text(quoted);
        }
        if node.is_some() {
            self.record_fields(node, &self.cursor.text(quoted));
        }
    }

    fn record_fields(&mut self, node: Option<&PathNode>, text: &Text<'a>) {
        for &number in node.map_or(&[][..], |node| &node.ends) {
            self.found.fields[number] = Some(text.clone());
        }
    }

    /// Clears the results from an earlier occurrence of the same key.
    fn clear(&mut self, position: Position, node: Option<&PathNode>) {
        if let Some(node) = node {
            node.for_each_end(&mut |number| self.found.fields[number] = None);
        }
        if let Position::At(part) = position {
            self.clear_part(part);
        }
    }

    fn clear_part(&mut self, part: Part) {
        let found = &mut self.found;
        match part {
            Part::Kind => found.kind = Text::default(),
            Part::ApiVersion => found.api_version = Text::default(),
            Part::Name => found.name = Text::default(),
            Part::Namespace => found.namespace = Text::default(),
            Part::Uid => found.uid = Text::default(),
            Part::ResourceVersion => found.resource_version = Text::default(),
            Part::Labels => found.labels.clear(),
            Part::Metadata => {
                found.metadata = Span::default();
                let parts = [Part::Name, Part::Namespace, Part::Uid, Part::ResourceVersion, Part::Labels];
                parts.into_iter().for_each(|part| self.clear_part(part));
            }
        }
    }
}

impl Position {
    fn child(self, key: &str) -> Self {
        let part = match (self, key) {
            (Self::Root, "kind") => Part::Kind,
            (Self::Root, "apiVersion") => Part::ApiVersion,
            (Self::Root, "metadata") => Part::Metadata,
            (Self::At(Part::Metadata), "name") => Part::Name,
            (Self::At(Part::Metadata), "namespace") => Part::Namespace,
            (Self::At(Part::Metadata), "uid") => Part::Uid,
            (Self::At(Part::Metadata), "resourceVersion") => Part::ResourceVersion,
            (Self::At(Part::Metadata), "labels") => Part::Labels,
            _ => return Self::Elsewhere,
        };
        Self::At(part)
    }

    fn holds_objects(self) -> bool {
        matches!(self, Self::Root | Self::At(Part::Metadata | Part::Labels))
    }

    /// Checks a value's type by its first byte. `null` is allowed everywhere.
    fn check(self, first: u8) -> Result<(), ScanError> {
        let Self::At(part) = self else { return Ok(()) };
        let expected = if self.holds_objects() { b'{' } else { b'"' };
        if first == expected || first == b'n' { Ok(()) } else { Err(ScanError::WrongType(part)) }
    }
}
