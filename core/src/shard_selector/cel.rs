//! The subset of the CEL syntax tree that shard selectors need. It omits call receivers, which are ignored,
//! and the operands of operators other than `||`, which are rejected by name.

/// A CEL syntax error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CelError {
    /// A character cannot start any token.
    #[error("Syntax error: token recognition error at: '{0}'")]
    Unknown(char),
    /// An unexpected token.
    #[error("Syntax error: unexpected {0}")]
    Unexpected(String),
    /// The input ends prematurely.
    #[error("Syntax error: unexpected end")]
    End,
    /// A reserved word is used as an identifier.
    #[error("reserved identifier: {0}")]
    Reserved(String),
    /// Optional syntax (`.?`, `[?`), which is not enabled.
    #[error("unsupported syntax '{0}?'")]
    Optional(&'static str),
    /// A numeric literal overflows its type.
    #[error("invalid {0} literal")]
    Number(&'static str),
    /// An escape sequence is not a valid code point.
    #[error("invalid escape in a string literal")]
    Escape,
    /// Expressions are nested too deeply, or a chain of operators or member accesses is too long.
    #[error("expression recursion limit exceeded: {0}")]
    Depth(usize),
    /// The input has too many code points: the actual number, then the limit.
    #[error("expression code point size exceeds limit: size: {0}, limit {1}")]
    Size(usize, usize),
}

/// A CEL expression.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Expr {
    Name(String),
    Member {
        of: Box<Expr>,
        name: String,
    },
    /// A function call, or an operator under its CEL function name.
    Call {
        function: String,
        arguments: Vec<Expr>,
    },
    Or(Vec<Expr>),
    Literal(Literal),
    List,
    Map,
    Message,
}

/// A CEL literal.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Literal {
    Text(String),
    /// A non-string literal, given as its Go type name.
    Other(&'static str),
}

impl Expr {
    /// cel-go's number for the expression kind, which appears in error messages.
    pub(super) fn kind(&self) -> u8 {
        match self {
            Self::Call { .. } | Self::Or(_) => 1,
            Self::Name(_) => 3,
            Self::List => 4,
            Self::Literal(_) => 5,
            Self::Map => 6,
            Self::Member { .. } => 7,
            Self::Message => 8,
        }
    }

    /// Formats a chain of member accesses as a dotted path. Fails with the root expression if that is not an
    /// identifier.
    pub(super) fn path(&self) -> Result<String, &Self> {
        match self {
            Self::Name(name) => Ok(name.clone()),
            Self::Member { of, name } => of.path().map(|path| format!("{path}.{name}")),
            Self::Call { .. } | Self::Or(_) | Self::Literal(_) | Self::List | Self::Map | Self::Message => {
                Err(self)
            }
        }
    }
}
