//! Request timeouts: `timeout` applies only to lists and gets, `timeoutSeconds` only to watches.
//!
//! A negative `timeout` is ignored, whereas a negative `timeoutSeconds` expires immediately.

use std::time::Duration;

use super::InvalidOption;
use crate::query::Query;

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
/// the parameter is unset or not positive. Fails if it cannot be parsed.
pub fn request_timeout(query: &Query, max_timeout: Duration) -> Result<Duration, InvalidOption> {
    let text = query.get("timeout").unwrap_or_default();
    if text.is_empty() {
        return Ok(max_timeout);
    }
    let nanoseconds = parse_nanoseconds(text).ok_or_else(|| InvalidOption::Timeout(text.to_owned()))?;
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

/// Go's `time.ParseDuration`: an optional sign, then numbers with units, or a bare `0`. `None` for any other text,
/// and beyond 64 bits of nanoseconds.
pub fn parse_nanoseconds(text: &str) -> Option<i64> {
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let mut total: u64 = 0;
    loop {
        let (part, after) = parse_part(rest)?;
        total = total.checked_add(part)?;
        rest = after;
        if rest.is_empty() {
            break;
        }
    }
    if text.starts_with('-') { 0i64.checked_sub_unsigned(total) } else { i64::try_from(total).ok() }
}

/// Parses one number and its unit. Returns the nanoseconds and the remaining text.
fn parse_part(part: &str) -> Option<(u64, &str)> {
    let (whole, rest) = split_digits(part);
    let (fraction, rest) = rest.strip_prefix('.').map_or(("", rest), split_digits);
    let whole: u64 = if whole.is_empty() && !fraction.is_empty() { 0 } else { whole.parse().ok()? };
    let (unit, after) =
        rest.split_at(rest.find(|c: char| c == '.' || c.is_ascii_digit()).unwrap_or(rest.len()));
    let scale = nanoseconds_of(unit)?;
    Some((whole.checked_mul(scale)?.checked_add(fraction_of(fraction, scale))?, after))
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
