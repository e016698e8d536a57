//! Converts a CEL syntax tree into hash ranges.
//!
//! Calls are validated completely, from left to right, and only then checked for using the same field. That
//! order determines which error is reported.

use super::cel::{Expr, Literal};
use super::{Bound, Key, ShardField, ShardSelector, ShardSelectorError};
use crate::hash::HashRange;

const MAX_DIGITS: usize = 17;

pub(super) fn walk(expr: &Expr) -> Result<ShardSelector, ShardSelectorError> {
    let mut found = Vec::new();
    collect(expr, &mut found)?;
    let mut keys = found.iter().map(|(key, _)| *key);
    let key = keys.next().ok_or(ShardSelectorError::Empty)?;
    match (key, keys.find(|other| *other != key)) {
        (Key::Own(first), Some(Key::Own(other))) => Err(ShardSelectorError::MixedFields(first, other)),
        (Key::Own(field), Some(Key::ControllerUid)) | (Key::ControllerUid, Some(Key::Own(field))) => {
            Err(ShardSelectorError::MixedFields(field, field))
        }
        _ => Ok(ShardSelector { key, ranges: found.into_iter().map(|(_, range)| range).collect() }),
    }
}

fn collect(expr: &Expr, found: &mut Vec<(Key, HashRange)>) -> Result<(), ShardSelectorError> {
    match expr {
        Expr::Or(terms) => terms.iter().try_for_each(|term| collect(term, found)),
        Expr::Call { function, arguments } if function == "shardRange" => {
            found.push(shard_range(arguments)?);
            Ok(())
        }
        Expr::Call { function, .. } => Err(ShardSelectorError::Function(function.clone())),
        Expr::Name(_) | Expr::Member { .. } | Expr::Literal(_) | Expr::List | Expr::Map | Expr::Message => {
            Err(ShardSelectorError::Kind(expr.kind()))
        }
    }
}

fn shard_range(arguments: &[Expr]) -> Result<(Key, HashRange), ShardSelectorError> {
    let [field, start, end] = arguments else {
        return Err(ShardSelectorError::Arguments(arguments.len()));
    };
    let path = field.path().map_err(|expr| ShardSelectorError::NoPath(expr.kind()))?;
    let field = [Key::Own(ShardField::Uid), Key::Own(ShardField::Namespace), Key::ControllerUid]
        .into_iter()
        .find(|field| field.path() == path)
        .ok_or(ShardSelectorError::Path(path))?;
    let start = bound(Bound::Start, start)?;
    let end = bound(Bound::End, end)?;
    let range = HashRange::new(start, end).map_err(|_| ShardSelectorError::EmptyRange(start, end))?;
    Ok((field, range))
}

fn bound(which: Bound, expr: &Expr) -> Result<u128, ShardSelectorError> {
    let text = match expr {
        Expr::Literal(Literal::Text(text)) => text,
        Expr::Literal(Literal::Other(type_name)) => return Err(ShardSelectorError::NoText(which, type_name)),
        _ => return Err(ShardSelectorError::NoLiteral(which, expr.kind())),
    };
    let Some(digits) = text.strip_prefix("0x") else {
        return Err(ShardSelectorError::NoPrefix(which, text.clone()));
    };
    if digits.is_empty() {
        return Err(ShardSelectorError::NoDigits(which));
    }
    if digits.len() > MAX_DIGITS {
        return Err(ShardSelectorError::TooLong(which, digits.to_owned()));
    }
    if let Some(other) = digits.chars().find(|digit| !matches!(digit, '0'..='9' | 'a'..='f')) {
        return Err(ShardSelectorError::Digit(which, other, text.clone()));
    }
    u128::from_str_radix(digits, 16)
        .ok()
        .filter(|number| digits.len() < MAX_DIGITS || *number == HashRange::END)
        .ok_or_else(|| ShardSelectorError::Beyond(which, text.clone()))
}
