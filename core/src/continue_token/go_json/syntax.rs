//! JSON syntax validation with the error messages of Go's scanner. It uses an explicit stack because the
//! client controls the nesting depth.

use super::GoJsonError;
use crate::go_text;

/// Go's maximum nesting depth.
const MAX_DEPTH: usize = 10_000;

const VALUE: &str = "looking for beginning of value";
const KEY: &str = "looking for beginning of object key string";

/// The letters after the first, each with the error context to report if it is missing.
const TRUE: [(u8, &str); 3] = [
    (b'r', "in literal true (expecting 'r')"),
    (b'u', "in literal true (expecting 'u')"),
    (b'e', "in literal true (expecting 'e')"),
];
const FALSE: [(u8, &str); 4] = [
    (b'a', "in literal false (expecting 'a')"),
    (b'l', "in literal false (expecting 'l')"),
    (b's', "in literal false (expecting 's')"),
    (b'e', "in literal false (expecting 'e')"),
];
const NULL: [(u8, &str); 3] = [
    (b'u', "in literal null (expecting 'u')"),
    (b'l', "in literal null (expecting 'l')"),
    (b'l', "in literal null (expecting 'l')"),
];

struct SyntaxChecker<'a> {
    bytes: &'a [u8],
    at: usize,
    /// One entry per open container: true for an object, false for an array.
    open: Vec<bool>,
}

/// Validates that `bytes` is one JSON value, optionally surrounded by whitespace.
pub(super) fn check(bytes: &[u8]) -> Result<(), GoJsonError> {
    let mut checker = SyntaxChecker { bytes, at: 0, open: Vec::new() };
    loop {
        checker.value()?;
        if checker.after_value()? {
            return Ok(());
        }
    }
}

/// Quotes a byte as Go does, interpreting it as Latin-1.
pub(super) fn quote_byte(byte: u8) -> String {
    match byte {
        b'\'' => "'\\''".to_owned(),
        b'"' => "'\"'".to_owned(),
        _ => {
            let quoted = go_text::quote(char::from(byte).encode_utf8(&mut [0; 4]));
            format!("'{}'", &quoted[1..quoted.len() - 1])
        }
    }
}

impl SyntaxChecker<'_> {
    /// Advances past the next scalar, or to the closing byte of the next empty container.
    fn value(&mut self) -> Result<(), GoJsonError> {
        loop {
            match self.next()? {
                b'{' => {
                    self.push(true)?;
                    if self.peek()? == b'}' {
                        return Ok(());
                    }
                    self.key()?;
                }
                b'[' => {
                    self.push(false)?;
                    if self.peek()? == b']' {
                        return Ok(());
                    }
                }
                b'"' => return self.string(),
                b'-' => return self.number(),
                b'0'..=b'9' => {
                    self.at -= 1;
                    return self.number();
                }
                b't' => return self.word(&TRUE),
                b'f' => return self.word(&FALSE),
                b'n' => return self.word(&NULL),
                byte => return Err(GoJsonError::Byte { byte, context: VALUE }),
            }
        }
    }

    /// Consumes closing braces and brackets. Returns true if the top-level value is complete, false if
    /// another value follows.
    fn after_value(&mut self) -> Result<bool, GoJsonError> {
        while let Some(&is_object) = self.open.last() {
            let (close, context) =
                if is_object { (b'}', "after object key:value pair") } else { (b']', "after array element") };
            match self.next()? {
                b',' if is_object => return self.key().map(|()| false),
                b',' => return Ok(false),
                byte if byte == close => drop(self.open.pop()),
                byte => return Err(GoJsonError::Byte { byte, context }),
            }
        }
        match self.peek() {
            Ok(byte) => Err(GoJsonError::Byte { byte, context: "after top-level value" }),
            Err(_) => Ok(true),
        }
    }

    fn key(&mut self) -> Result<(), GoJsonError> {
        self.expect(b'"', KEY)?;
        self.string()?;
        self.expect(b':', "after object key")
    }

    /// Consumes a string after its opening quote.
    fn string(&mut self) -> Result<(), GoJsonError> {
        loop {
            let byte = *self.bytes.get(self.at).ok_or(GoJsonError::End)?;
            self.at += 1;
            match byte {
                b'"' => return Ok(()),
                b'\\' => self.escape()?,
                0..b' ' => return Err(GoJsonError::Byte { byte, context: "in string literal" }),
                _ => {}
            }
        }
    }

    fn escape(&mut self) -> Result<(), GoJsonError> {
        let byte = self.raw();
        match byte {
            b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' => Ok(()),
            b'u' => (0..4).try_for_each(|_| {
                let context = "in \\u hexadecimal character escape";
                let byte = self.raw();
                if byte.is_ascii_hexdigit() { Ok(()) } else { Err(GoJsonError::Byte { byte, context }) }
            }),
            byte => Err(GoJsonError::Byte { byte, context: "in string escape code" }),
        }
    }

    /// Consumes a number after its sign.
    fn number(&mut self) -> Result<(), GoJsonError> {
        match self.raw() {
            b'0' => {}
            b'1'..=b'9' => self.digits(),
            byte => return Err(GoJsonError::Byte { byte, context: "in numeric literal" }),
        }
        if self.bytes.get(self.at) == Some(&b'.') {
            self.at += 1;
            self.required_digits("after decimal point in numeric literal")?;
        }
        if matches!(self.bytes.get(self.at), Some(b'e' | b'E')) {
            self.at += 1;
            self.at += usize::from(matches!(self.bytes.get(self.at), Some(b'+' | b'-')));
            self.required_digits("in exponent of numeric literal")?;
        }
        Ok(())
    }

    fn required_digits(&mut self, context: &'static str) -> Result<(), GoJsonError> {
        let byte = self.raw();
        if !byte.is_ascii_digit() {
            return Err(GoJsonError::Byte { byte, context });
        }
        self.digits();
        Ok(())
    }

    fn digits(&mut self) {
        self.at += self.bytes[self.at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    }

    /// Consumes `true`, `false` or `null` after its first letter.
    fn word(&mut self, letters: &[(u8, &'static str)]) -> Result<(), GoJsonError> {
        letters.iter().try_for_each(|&(expected, context)| {
            let byte = self.raw();
            if byte == expected { Ok(()) } else { Err(GoJsonError::Byte { byte, context }) }
        })
    }

    fn push(&mut self, is_object: bool) -> Result<(), GoJsonError> {
        self.open.push(is_object);
        if self.open.len() <= MAX_DEPTH {
            return Ok(());
        }
        let byte = if is_object { b'{' } else { b'[' };
        Err(GoJsonError::Byte { byte, context: "exceeded max depth" })
    }

    fn expect(&mut self, expected: u8, context: &'static str) -> Result<(), GoJsonError> {
        let byte = self.next()?;
        if byte == expected { Ok(()) } else { Err(GoJsonError::Byte { byte, context }) }
    }

    /// Consumes the next non-whitespace byte.
    fn next(&mut self) -> Result<u8, GoJsonError> {
        let byte = self.peek()?;
        self.at += 1;
        Ok(byte)
    }

    fn peek(&mut self) -> Result<u8, GoJsonError> {
        loop {
            match self.bytes.get(self.at) {
                Some(b' ' | b'\t' | b'\n' | b'\r') => self.at += 1,
                Some(&byte) => return Ok(byte),
                None => return Err(GoJsonError::End),
            }
        }
    }

    /// Consumes the next byte, including whitespace. Like Go's scanner, yields a space at the end of input.
    fn raw(&mut self) -> u8 {
        let byte = self.bytes.get(self.at).copied().unwrap_or(b' ');
        self.at += 1;
        byte
    }
}
