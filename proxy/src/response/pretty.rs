//! Pretty-prints JSON like kube-apiserver: two-space indent, empty objects and arrays on one line, no
//! trailing newline. Works incrementally, so pretty lists stream too.

use bytes::Bytes;

use super::body::Segments;

/// Indents compact JSON that is split at arbitrary points.
#[derive(Clone, Debug, Default)]
pub(crate) struct Indenter {
    depth: usize,
    in_string: bool,
    is_escaped: bool,
    /// Whether the last byte was an opening bracket.
    is_opening: bool,
}

impl Indenter {
    /// Indents the next chunk.
    pub(crate) fn indent(&mut self, segments: &Segments) -> Bytes {
        let mut out = Vec::with_capacity(segments.len() * 3 / 2);
        for part in segments.parts() {
            part.iter().for_each(|byte| self.write(*byte, &mut out));
        }
        out.into()
    }

    fn write(&mut self, byte: u8, out: &mut Vec<u8>) {
        if self.in_string {
            out.push(byte);
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = true,
                b'"' => self.in_string = false,
                _ => {}
            }
            return;
        }
        if self.is_opening && !matches!(byte, b'}' | b']') {
            self.depth += 1;
            self.line(out);
            self.is_opening = false;
        }
        match byte {
            b'"' => self.in_string = true,
            b'{' | b'[' => self.is_opening = true,
            b'}' | b']' => {
                if self.is_opening {
                    self.is_opening = false;
                } else {
                    self.depth = self.depth.saturating_sub(1);
                    self.line(out);
                }
            }
            b'\n' => return,
            _ => {}
        }
        out.push(byte);
        match byte {
            b',' => self.line(out),
            b':' => out.push(b' '),
            _ => {}
        }
    }

    fn line(&self, out: &mut Vec<u8>) {
        out.push(b'\n');
        out.resize(out.len() + 2 * self.depth, b' ');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indents_like_upstream_for_any_chunk_size() {
        let compact = r#"{"a":{},"b":[],"c":[1,{"d":"x\"{,:\\"}],"e":null}"#.to_owned() + "\n";
        let indented = "{\n  \"a\": {},\n  \"b\": [],\n  \"c\": [\n    1,\n    {\n      \"d\": \"x\\\"{,:\\\\\"\n    }\n  ],\n  \"e\": null\n}";
        for size in 1..compact.len() {
            let mut indenter = Indenter::default();
            let chunks =
                compact.as_bytes().chunks(size).map(|chunk| Segments::from(Bytes::copy_from_slice(chunk)));
            let out: Vec<u8> = chunks.flat_map(|chunk| indenter.indent(&chunk)).collect();
            assert_eq!(String::from_utf8(out).unwrap(), indented);
        }
    }
}
