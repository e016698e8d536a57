//! Parses the durations and sizes on the command line.

use std::time::Duration;

use weir_core::options::parse_nanoseconds;

/// A larger value probably has the wrong unit.
const MAX_DURATION: Duration = Duration::from_secs(86_400);

/// Parses a duration as Go does: `500ms`, `30s` or `1m30s`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let nanoseconds = parse_nanoseconds(text).ok().and_then(|nanoseconds| u64::try_from(nanoseconds).ok());
    let duration =
        Duration::from_nanos(nanoseconds.ok_or("expected a duration such as 500ms, 30s or 1m30s")?);
    if duration > MAX_DURATION { Err("must be at most 24h".to_owned()) } else { Ok(duration) }
}

/// Parses `--proof-limit`. The maximum is 3 s, which is how long kube-apiserver waits for a revision.
pub(crate) fn proof_limit(text: &str) -> Result<Duration, String> {
    let limit = duration(text)?;
    if limit > Duration::from_secs(3) { Err("must be at most 3s".to_owned()) } else { Ok(limit) }
}

/// Parses `2Gi`, `512Mi`, `1G` or a number of bytes.
pub(crate) fn bytes(text: &str) -> Result<u64, String> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let unit: Option<u64> = match unit {
        "" => Some(1),
        "Ki" => Some(1 << 10),
        "Mi" => Some(1 << 20),
        "Gi" => Some(1 << 30),
        "Ti" => Some(1 << 40),
        "k" => Some(1_000),
        "M" => Some(1_000_000),
        "G" => Some(1_000_000_000),
        _ => None,
    };
    let bytes =
        unit.and_then(|unit| number.parse::<u64>().ok()?.checked_mul(unit)).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| {
        "expected bytes with an optional unit (Ki, Mi, Gi, Ti, k, M, G), such as 2Gi".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_number_with_a_unit() {
        for (text, seconds) in [
            ("30s", 30.0),
            ("0s", 0.0),
            ("250ms", 0.25),
            ("5m", 300.0),
            ("24h", 86_400.0),
            ("1m30s", 90.0),
            ("1.5s", 1.5),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_secs_f64(seconds)), "{text}");
        }
    }

    #[test]
    fn parses_bytes_with_an_optional_unit() {
        for (text, expected) in
            [("1", 1), ("2Gi", 2 << 30), ("512Mi", 512 << 20), ("3G", 3_000_000_000), ("4k", 4_000)]
        {
            assert_eq!(bytes(text), Ok(expected), "{text}");
        }
        for text in ["", "0", "0Gi", "Gi", "1.5Gi", "-1", "1 Gi", "1gi", "99999999999Ti"] {
            assert!(bytes(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn rejects_invalid_durations() {
        for text in ["", "30", "s", "-1s", " 1s", "1s ", "1d", "25h", "99999999999999999999s"] {
            assert!(duration(text).is_err(), "{text:?}");
        }
    }
}
