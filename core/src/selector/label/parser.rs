//! Parses `labelSelector` with kube-apiserver's grammar and error messages.
//!
//! Whitespace only separates tokens. `in` and `notin` are operators only in operator position. A NUL byte
//! ends the current token, or ends the selector if it is at the start of a token.

use super::syntax;
use super::{LabelOperator, LabelRequirement};
use crate::go_text::{self, quote};

/// An invalid `labelSelector`. The messages match kube-apiserver's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LabelSelectorError {
    /// Expected a requirement or the end of input.
    #[error("found '{found}', expected: !, identifier, or 'end of string'")]
    Start {
        /// The token found.
        found: String,
    },
    /// Expected a requirement after a comma.
    #[error("found '{found}', expected: identifier after ','")]
    AfterComma {
        /// The token found.
        found: String,
    },
    /// Expected a comma or the end of input after a requirement.
    #[error("found '{found}', expected: ',' or 'end of string'")]
    AfterRequirement {
        /// The token found.
        found: String,
    },
    /// A requirement is invalid.
    #[error("unable to parse requirement: {0}")]
    Requirement(#[from] RequirementError),
}

/// An invalid requirement in a label selector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequirementError {
    /// Expected a key or a value.
    #[error("found '{found}', expected: identifier")]
    Word {
        /// The token found.
        found: String,
    },
    /// Expected an operator after the key.
    #[error("found '{found}', expected: in, notin, =, ==, !=, gt, lt")]
    Operator {
        /// The token found.
        found: String,
    },
    /// Expected `(` after `in` or `notin`.
    #[error("found '{found}' expected: '('")]
    List {
        /// The token found.
        found: String,
    },
    /// Expected a value, a comma or `)` after `(`.
    #[error("found '{found}', expected: ',', ')' or identifier")]
    ListStart {
        /// The token found.
        found: String,
    },
    /// Expected a comma or `)` after a value.
    #[error("found '{found}', expected: ',' or ')'")]
    AfterListed {
        /// The token found.
        found: String,
    },
    /// Expected a value or a comma after a comma.
    #[error("found '{found}', expected: ',', or identifier")]
    Listed {
        /// The token found.
        found: String,
    },
    /// The key is not a valid label key.
    #[error("<nil>: Invalid value: {}: {faults}", quote(key))]
    Key {
        /// The key.
        key: String,
        /// The validation messages.
        faults: String,
    },
    /// One or more values are invalid.
    #[error("{}", join(.0))]
    Values(Vec<RequirementFault>),
}

/// An invalid value in a requirement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequirementFault {
    /// The operand of `>` or `<` is not an integer.
    #[error(
        "values[{index}]: Invalid value: {}: for 'Gt', 'Lt' operators, the value must be an integer",
        quote(value)
    )]
    Number {
        /// The value's index among the sorted values.
        index: usize,
        /// The value.
        value: String,
    },
    /// The value is not a valid label value.
    #[error("values[{index}][{key}]: Invalid value: {}: {faults}", quote(value))]
    Value {
        /// The value's index among the sorted values.
        index: usize,
        /// The requirement's key.
        key: String,
        /// The value.
        value: String,
        /// The validation messages.
        faults: String,
    },
}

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

/// Parses all requirements, in input order.
pub(crate) fn parse(text: &str) -> Result<Vec<LabelRequirement>, LabelSelectorError> {
    let mut parser = Parser { rest: text, next: (Token::End, "") };
    parser.advance();
    let mut requirements = Vec::new();
    loop {
        match parser.peek_word() {
            (Token::Word | Token::Not, _) => requirements.push(parser.requirement()?),
            (Token::End, _) => return Ok(requirements),
            (_, found) => return Err(LabelSelectorError::Start { found: found.to_owned() }),
        }
        match parser.take_word() {
            (Token::End, _) => return Ok(requirements),
            (Token::Comma, _) => parser.expect_requirement()?,
            (_, found) => return Err(LabelSelectorError::AfterRequirement { found: found.to_owned() }),
        }
    }
}

impl<'a> Parser<'a> {
    fn requirement(&mut self) -> Result<LabelRequirement, RequirementError> {
        let is_negated = self.next.0 == Token::Not;
        if is_negated {
            self.advance();
        }
        let key = self.word()?.to_owned();
        syntax::check_key(&key).map_err(|faults| RequirementError::Key { key: key.clone(), faults })?;
        if is_negated {
            return Ok(LabelRequirement::new(key, LabelOperator::DoesNotExist));
        }
        if matches!(self.next.0, Token::End | Token::Comma) {
            return Ok(LabelRequirement::new(key, LabelOperator::Exists));
        }
        let operator = self.operator()?;
        let mut values = match operator {
            Operator::In | Operator::NotIn => self.list()?,
            Operator::Equals | Operator::NotEquals | Operator::GreaterThan | Operator::LessThan => {
                vec![self.value()?]
            }
        };
        values.sort_unstable();
        values.dedup();
        let values = values.into_iter().map(str::to_owned).collect();
        let operator = build_operator(&key, operator, values)?;
        Ok(LabelRequirement::new(key, operator))
    }

    fn operator(&mut self) -> Result<Operator, RequirementError> {
        match self.take() {
            (Token::Operator(operator), _) => Ok(operator),
            (_, found) => Err(RequirementError::Operator { found: found.to_owned() }),
        }
    }

    fn word(&mut self) -> Result<&'a str, RequirementError> {
        match self.take_word() {
            (Token::Word, word) => Ok(word),
            (_, found) => Err(RequirementError::Word { found: found.to_owned() }),
        }
    }

    /// Parses the single value after an operator. A missing value is the empty string.
    fn value(&mut self) -> Result<&'a str, RequirementError> {
        if matches!(self.next.0, Token::End | Token::Comma) { Ok("") } else { self.word() }
    }

    /// Parses a parenthesized list. An empty list, or a leading, trailing or doubled comma, yields the empty
    /// string.
    fn list(&mut self) -> Result<Vec<&'a str>, RequirementError> {
        match self.take_word() {
            (Token::Open, _) => {}
            (_, found) => return Err(RequirementError::List { found: found.to_owned() }),
        }
        match self.peek_word() {
            (Token::Word | Token::Comma, _) => self.list_values(),
            (Token::Close, _) => {
                self.advance();
                Ok(vec![""])
            }
            (_, found) => Err(RequirementError::ListStart { found: found.to_owned() }),
        }
    }

    fn list_values(&mut self) -> Result<Vec<&'a str>, RequirementError> {
        let mut values = Vec::new();
        loop {
            match self.take_word() {
                (Token::Word, word) => {
                    values.push(word);
                    match self.peek_word() {
                        (Token::Comma, _) => {}
                        (Token::Close, _) => break,
                        (_, found) => return Err(RequirementError::AfterListed { found: found.to_owned() }),
                    }
                }
                (Token::Comma, _) => {
                    if values.is_empty() || matches!(self.next.0, Token::Close | Token::Comma) {
                        values.push("");
                    }
                    if self.next.0 == Token::Close {
                        break;
                    }
                }
                (_, found) => return Err(RequirementError::Listed { found: found.to_owned() }),
            }
        }
        self.advance();
        Ok(values)
    }

    fn expect_requirement(&self) -> Result<(), LabelSelectorError> {
        match self.peek_word() {
            (Token::Word | Token::Not, _) => Ok(()),
            (_, found) => Err(LabelSelectorError::AfterComma { found: found.to_owned() }),
        }
    }

    /// Peeks at a token in key or value position, where `in` and `notin` are identifiers.
    fn peek_word(&self) -> (Token, &'a str) {
        match self.next {
            (Token::Operator(Operator::In | Operator::NotIn), word) => (Token::Word, word),
            next => next,
        }
    }

    fn take_word(&mut self) -> (Token, &'a str) {
        let next = self.peek_word();
        self.advance();
        next
    }

    fn take(&mut self) -> (Token, &'a str) {
        let next = self.next;
        self.advance();
        next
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

/// Validates the values and combines them with the operator.
fn build_operator(
    key: &str,
    operator: Operator,
    values: Vec<String>,
) -> Result<LabelOperator, RequirementError> {
    let is_order = matches!(operator, Operator::GreaterThan | Operator::LessThan);
    let mut bound = 0;
    let mut faults = Vec::new();
    for (index, value) in values.iter().enumerate().filter(|_| is_order) {
        match go_text::parse_i64(value) {
            Ok(number) => bound = number,
            Err(_) => faults.push(RequirementFault::Number { index, value: value.clone() }),
        }
    }
    for (index, value) in values.iter().enumerate() {
        if let Err(messages) = syntax::check_value(value) {
            let key = key.to_owned();
            let value = value.clone();
            faults.push(RequirementFault::Value { index, key, value, faults: messages });
        }
    }
    if !faults.is_empty() {
        return Err(RequirementError::Values(faults));
    }
    Ok(match operator {
        Operator::Equals | Operator::In => LabelOperator::In(values),
        Operator::NotEquals | Operator::NotIn => LabelOperator::NotIn(values),
        Operator::GreaterThan => LabelOperator::GreaterThan(bound),
        Operator::LessThan => LabelOperator::LessThan(bound),
    })
}

/// Formats a single error as it is, and several as a list in brackets.
fn join(faults: &[RequirementFault]) -> String {
    let texts: Vec<String> = faults.iter().map(ToString::to_string).collect();
    if let [text] = texts.as_slice() { text.clone() } else { format!("[{}]", texts.join(", ")) }
}
