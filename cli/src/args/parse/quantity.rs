//! Parses a Kubernetes quantity as a number of bytes.

const BINARY_SUFFIXES: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

/// The suffixes for 10^-9 to 10^18, in steps of a thousand.
const DECIMAL_SUFFIXES: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];

const EXPECTED: &str = "expected a quantity such as 512Mi, 1.5Gi, 2G or 2e9";

/// The factor of a suffix: 2^binary × 10^decimal.
struct Scale {
    binary: u32,
    decimal: i64,
}

/// Parses a quantity. A fraction of a byte is rounded up, as Kubernetes does.
pub(crate) fn bytes(text: &str) -> Result<u64, String> {
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    let suffix = unsigned.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number = &unsigned[..unsigned.len() - suffix.len()];
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().map_err(|_| EXPECTED)?;
    let scale = Scale::of(suffix).ok_or_else(|| suggestion(number, suffix))?;
    let scale = Scale { decimal: scale.decimal - fraction.len() as i64, ..scale };
    let bytes = scale.apply(digits).ok_or("must be less than 16Ei")?;
    // Kubernetes prints 1.2Gi as 1288490188800m, but 512m is a slip for 512M.
    if suffix == "m" && (1..1 << 10).contains(&bytes) {
        return Err(format!("the suffix m means thousandths of a byte; try {number}Mi or {number}M"));
    }
    Ok(bytes)
}

impl Scale {
    fn of(suffix: &str) -> Option<Self> {
        if let Some(index) = BINARY_SUFFIXES.iter().position(|known| *known == suffix) {
            return Some(Self { binary: 10 * (index as u32 + 1), decimal: 0 });
        }
        let decimal = match DECIMAL_SUFFIXES.iter().position(|known| *known == suffix) {
            Some(index) => 3 * index as i64 - 9,
            None => suffix.strip_prefix(['e', 'E'])?.parse::<i32>().ok()?.into(),
        };
        Some(Self { binary: 0, decimal })
    }

    /// Returns `None` on overflow.
    fn apply(&self, digits: u128) -> Option<u64> {
        let value = digits.checked_mul(1 << self.binary)?;
        let power = 10_u128.saturating_pow(u32::try_from(self.decimal.abs()).unwrap_or(u32::MAX));
        let bytes = if self.decimal < 0 { value.div_ceil(power) } else { value.checked_mul(power)? };
        u64::try_from(bytes).ok()
    }
}

/// The message for an unknown suffix, with the quantity that `2GiB`, `2 GB` or `2g` probably means.
fn suggestion(number: &str, suffix: &str) -> String {
    let unit = suffix.trim().to_ascii_uppercase();
    let unit = unit.strip_suffix('B').unwrap_or(&unit);
    match BINARY_SUFFIXES.iter().find(|known| known.eq_ignore_ascii_case(unit) || known[..1] == *unit) {
        Some(known) => format!("{suffix:?} is not the suffix of a quantity; try {number}{known}"),
        None => EXPECTED.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_have_their_value_in_kubernetes() {
        for (text, expected) in [
            ("0", 0),
            ("1", 1),
            ("2147483648", 2 << 30),
            ("18446744073709551615", u64::MAX),
            ("4Ki", 4 << 10),
            ("512Mi", 512 << 20),
            ("+2Gi", 2 << 30),
            ("1.5Gi", 3 << 29),
            (".5Ti", 1 << 39),
            ("1.Pi", 1 << 50),
            ("1Ei", 1 << 60),
            ("4k", 4_000),
            ("512M", 512_000_000),
            ("0.3G", 300_000_000),
            ("2T", 2_000_000_000_000),
            ("1E", 1_000_000_000_000_000_000),
            ("129e6", 129_000_000),
            ("1E3", 1_000),
            ("2.147483648e+09", 2 << 30),
            ("15e-1", 2),
            ("1e-2000000000", 1),
            ("1.2Gi", 1_288_490_189),
            ("1288490188800m", 1_288_490_189),
        ] {
            assert_eq!(bytes(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_mistake_gets_the_right_form() {
        for (text, remedy) in [
            ("2GiB", "try 2Gi"),
            ("2GB", "try 2Gi"),
            ("1.5 Gi", "try 1.5Gi"),
            ("2g", "try 2Gi"),
            ("64K", "try 64Ki"),
            ("512m", "try 512Mi or 512M"),
            ("16Ei", "less than 16Ei"),
            ("1e2000000000", "less than 16Ei"),
        ] {
            assert!(bytes(text).unwrap_err().ends_with(remedy), "{text}: {:?}", bytes(text));
        }
        for text in ["", "Gi", ".", "-1", "1.2.3", "1,5Gi", "80%", "1e1.5", "1€"] {
            assert_eq!(bytes(text).unwrap_err(), EXPECTED, "{text:?}");
        }
    }
}
