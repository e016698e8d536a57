//! Finds the end of a JSON value that may span several chunks, reading each byte once.
//!
//! Braces and brackets share one depth counter. A value that mismatches them ends at the wrong offset and is
//! rejected when it is parsed.

use crate::scan::find_special;

/// The scan state of a partially read value.
#[derive(Default)]
pub(super) struct Capture {
    length: usize,
    depth: usize,
    state: CaptureState,
}

#[derive(Default)]
enum CaptureState {
    /// Outside any string, or before the first byte.
    #[default]
    Plain,
    String,
    /// Directly after a backslash.
    Escape,
    /// In a top-level number or literal.
    Scalar,
}

impl Capture {
    /// The number of bytes read so far.
    pub(super) fn len(&self) -> usize {
        self.length
    }

    /// Resumes the scan. `value` starts at the value's first byte. Returns whether the value is complete, or
    /// `None` on an invalid byte.
    pub(super) fn read(&mut self, value: &[u8]) -> Option<bool> {
        while let Some(&byte) = value.get(self.length) {
            match self.state {
                CaptureState::Plain => {
                    self.length += 1;
                    match byte {
                        b'"' => self.state = CaptureState::String,
                        b'{' | b'[' => self.depth += 1,
                        b'}' | b']' => {
                            self.depth = self.depth.checked_sub(1)?;
                            if self.depth == 0 {
                                return Some(true);
                            }
                        }
                        _ if self.depth == 0 => self.state = CaptureState::Scalar,
                        _ => {}
                    }
                }
                CaptureState::String => {
                    let Some(at) = find_special(value, self.length) else {
                        self.length = value.len();
                        return Some(false);
                    };
                    self.length = at + 1;
                    match value[at] {
                        b'\\' => self.state = CaptureState::Escape,
                        b'"' if self.depth == 0 => return Some(true),
                        b'"' => self.state = CaptureState::Plain,
                        _ => return None,
                    }
                }
                CaptureState::Escape => {
                    self.length += 1;
                    self.state = CaptureState::String;
                }
                CaptureState::Scalar => {
                    if !byte.is_ascii_alphanumeric() && !matches!(byte, b'+' | b'-' | b'.') {
                        return Some(true);
                    }
                    self.length += 1;
                }
            }
        }
        Some(false)
    }
}
