//! Parses `labelSelector` with kube-apiserver's grammar.
//!
//! Whitespace only separates tokens. `in` and `notin` are operators only in operator position. A NUL byte
//! ends the current token, or ends the selector if it is at the start of a token.

use super::syntax;
use super::{LabelOperator, LabelRequirement};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    Word,
    Comma,
    Open,
    Close,
    Not,
    Operator(Operator),
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equals,
    NotEquals,
    In,
    NotIn,
    GreaterThan,
    LessThan,
}

struct Parser<'a> {
    rest: &'a str,
    next: (Token, &'a str),
}

/// Parses all requirements, in input order. `None` if the selector is invalid.
pub(super) fn parse(text: &str) -> Option<Vec<LabelRequirement>> {
    let mut parser = Parser { rest: text, next: (Token::End, "") };
    parser.advance();
    if parser.skip(Token::End) {
        return Some(Vec::new());
    }
    let mut requirements = vec![parser.requirement()?];
    while parser.skip(Token::Comma) {
        requirements.push(parser.requirement()?);
    }
    parser.skip(Token::End).then_some(requirements)
}

impl<'a> Parser<'a> {
    fn requirement(&mut self) -> Option<LabelRequirement> {
        let is_negated = self.skip(Token::Not);
        let key = self.word().filter(|key| syntax::is_key(key))?;
        let operator = match self.next.0 {
            _ if is_negated => LabelOperator::DoesNotExist,
            Token::Operator(operator) => {
                self.advance();
                self.operands(operator)?
            }
            _ => LabelOperator::Exists,
        };
        Some(LabelRequirement::new(key.to_owned(), operator))
    }

    fn operands(&mut self, operator: Operator) -> Option<LabelOperator> {
        Some(match operator {
            Operator::Equals => LabelOperator::In(vec![self.value()?]),
            Operator::NotEquals => LabelOperator::NotIn(vec![self.value()?]),
            Operator::In => LabelOperator::In(self.list()?),
            Operator::NotIn => LabelOperator::NotIn(self.list()?),
            Operator::GreaterThan => LabelOperator::GreaterThan(self.value()?.parse().ok()?),
            Operator::LessThan => LabelOperator::LessThan(self.value()?.parse().ok()?),
        })
    }

    /// Parses a parenthesized list into sorted values without duplicates.
    fn list(&mut self) -> Option<Vec<String>> {
        if !self.skip(Token::Open) {
            return None;
        }
        let mut values = vec![self.value()?];
        while self.skip(Token::Comma) {
            values.push(self.value()?);
        }
        values.sort_unstable();
        values.dedup();
        self.skip(Token::Close).then_some(values)
    }

    /// Parses a value. A missing value is the empty string.
    fn value(&mut self) -> Option<String> {
        let value = self.word().unwrap_or_default();
        syntax::is_value(value).then(|| value.to_owned())
    }

    /// Takes a key or value, if one is next. In this position `in` and `notin` are identifiers.
    fn word(&mut self) -> Option<&'a str> {
        let (Token::Word | Token::Operator(Operator::In | Operator::NotIn), word) = self.next else {
            return None;
        };
        self.advance();
        Some(word)
    }

    /// Takes `token` if it is next, and returns whether it was.
    fn skip(&mut self, token: Token) -> bool {
        let is_next = self.next.0 == token;
        if is_next {
            self.advance();
        }
        is_next
    }

    /// Lexes the next token. Input after a terminating NUL is discarded.
    fn advance(&mut self) {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\r', '\n']);
        let (token, length) = lex(self.rest);
        let (literal, rest) = self.rest.split_at(length);
        self.next = (token, literal);
        self.rest = if token == Token::End { "" } else { rest.strip_prefix('\0').unwrap_or(rest) };
    }
}

/// Returns the first token of `rest` and its length. `rest` must not start with whitespace.
fn lex(rest: &str) -> (Token, usize) {
    let token = match rest.as_bytes() {
        [] | [0, ..] => return (Token::End, 0),
        [b'=', b'=', ..] => return (Token::Operator(Operator::Equals), 2),
        [b'!', b'=', ..] => return (Token::Operator(Operator::NotEquals), 2),
        [b'=', ..] => Token::Operator(Operator::Equals),
        [b'>', ..] => Token::Operator(Operator::GreaterThan),
        [b'<', ..] => Token::Operator(Operator::LessThan),
        [b'!', ..] => Token::Not,
        [b',', ..] => Token::Comma,
        [b'(', ..] => Token::Open,
        [b')', ..] => Token::Close,
        _ => return lex_word(rest),
    };
    (token, 1)
}

fn lex_word(rest: &str) -> (Token, usize) {
    let ends = ['=', '!', '(', ')', ',', '>', '<', ' ', '\t', '\r', '\n', '\0'];
    let length = rest.find(ends).unwrap_or(rest.len());
    let token = match &rest[..length] {
        "in" => Token::Operator(Operator::In),
        "notin" => Token::Operator(Operator::NotIn),
        _ => Token::Word,
    };
    (token, length)
}
