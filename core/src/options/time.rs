//! Request timeouts: `timeout` applies only to lists and gets, `timeoutSeconds` only to watches.
//!
//! A negative `timeout` is ignored, whereas a negative `timeoutSeconds` expires immediately.

use std::time::Duration;

use crate::go_text::quote_in_time;
use crate::query::Query;
use crate::status::Status;

/// An invalid Go duration. The messages match Go's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The syntax is invalid, or the duration overflows 64 bits of nanoseconds.
    #[error("time: invalid duration {}", quote_in_time(.0))]
    Invalid(String),
    /// A number has no unit.
    #[error("time: missing unit in duration {}", quote_in_time(.0))]
    MissingUnit(String),
    /// A unit is unknown.
    #[error("time: unknown unit {} in duration {}", quote_in_time(unit), quote_in_time(text))]
    UnknownUnit {
        /// The unit.
        unit: String,
        /// The whole input.
        text: String,
    },
}

/// The timeout of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchTimeout {
    /// The server picks a random timeout between its configured minimum and twice that.
    Unset,
    /// The watch ends immediately, before any event.
    Over,
    /// The watch ends after this duration, which is not capped.
    After(Duration),
}

/// The timeout of a non-watch request: its `timeout` parameter capped at `max_timeout`, which also applies if
/// the parameter is unset or not positive. Returns 400 if it cannot be parsed.
pub fn request_timeout(query: &Query, max_timeout: Duration) -> Result<Duration, Status> {
    let text = query.get("timeout").unwrap_or_default();
    if text.is_empty() {
        return Ok(max_timeout);
    }
    let nanoseconds = parse_nanoseconds(text).map_err(|error| {
        Status::bad_request(format!("invalid timeout specified in the request URL - {error}"))
    })?;
    let requested = u64::try_from(nanoseconds).unwrap_or_default();
    Ok(if requested == 0 { max_timeout } else { max_timeout.min(Duration::from_nanos(requested)) })
}

impl WatchTimeout {
    /// Converts `timeoutSeconds`. Like kube-apiserver, wraps around if it overflows 64 bits of nanoseconds.
    pub fn of(timeout_seconds: Option<i64>) -> Self {
        let nanoseconds = timeout_seconds.unwrap_or_default().wrapping_mul(1_000_000_000);
        match u64::try_from(nanoseconds) {
            Ok(0) => Self::Unset,
            Ok(nanoseconds) => Self::After(Duration::from_nanos(nanoseconds)),
            Err(_) => Self::Over,
        }
    }
}

/// Go's `time.ParseDuration`: an optional sign, then numbers with units, or a bare `0`.
pub fn parse_nanoseconds(text: &str) -> Result<i64, DurationError> {
    let invalid = || DurationError::Invalid(text.to_owned());
    let is_negative = text.starts_with('-');
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total: u64 = 0;
    while !rest.is_empty() {
        let (part, after) = parse_part(rest, text)?;
        total = total.checked_add(part).filter(|total| *total <= 1 << 63).ok_or_else(invalid)?;
        rest = after;
    }
    if is_negative {
        Ok(0i64.wrapping_sub_unsigned(total))
    } else {
        i64::try_from(total).map_err(|_| invalid())
    }
}

/// Parses one number and its unit. Returns the nanoseconds and the remaining text.
fn parse_part<'a>(part: &'a str, text: &str) -> Result<(u64, &'a str), DurationError> {
    let invalid = || DurationError::Invalid(text.to_owned());
    let (whole, rest) = split_digits(part);
    let (fraction, rest) = rest.strip_prefix('.').map_or(("", rest), split_digits);
    if whole.is_empty() && fraction.is_empty() {
        return Err(invalid());
    }
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().map_err(|_| invalid())? };
    if whole > 1 << 63 {
        return Err(invalid());
    }
    let (unit, after) =
        rest.split_at(rest.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(rest.len()));
    if unit.is_empty() {
        return Err(DurationError::MissingUnit(text.to_owned()));
    }
    let scale = nanoseconds_of(unit)
        .ok_or_else(|| DurationError::UnknownUnit { unit: unit.to_owned(), text: text.to_owned() })?;
    let nanoseconds = whole.checked_mul(scale).and_then(|n| n.checked_add(fraction_of(fraction, scale)));
    nanoseconds.filter(|n| *n <= 1 << 63).map(|n| (n, after)).ok_or_else(invalid)
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()))
}

/// Converts the digits after the decimal point to nanoseconds. Digits beyond the 18th are insignificant.
fn fraction_of(digits: &str, scale: u64) -> u64 {
    let mut sum = 0;
    let mut divisor = 1;
    for digit in digits.bytes().take(18) {
        sum = sum * 10 + u128::from(digit - b'0');
        divisor *= 10;
    }
    u64::try_from(sum * u128::from(scale) / divisor).expect("a fraction of an hour is less than an hour")
}

fn nanoseconds_of(unit: &str) -> Option<u64> {
    Some(match unit {
        "ns" => 1,
        "us" | "µs" | "μs" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return None,
    })
}
