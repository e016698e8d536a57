//! Formats columns, lists, sizes, durations and shares for a person.

use std::io::Write;

use tabwriter::TabWriter;

/// Joins lines and aligns their tab-separated columns.
pub fn align(lines: &[String]) -> String {
    let mut writer = TabWriter::new(Vec::new());
    for line in lines {
        writeln!(writer, "{}", line.trim_end()).expect("writing to a Vec cannot fail");
    }
    String::from_utf8_lossy(&writer.into_inner().expect("writing to a Vec cannot fail")).into_owned()
}

/// The first `limit` names, and how many more there are.
pub fn first_of<T: AsRef<str>>(names: &[T], limit: usize) -> String {
    let listed: Vec<_> = names.iter().take(limit).map(AsRef::as_ref).collect();
    match names.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

/// A size such as `12.5 MiB`.
pub fn bytes(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1024);
    match ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize] {
        "B" => format!("{bytes} B"),
        unit => format!("{:.1} {unit}", bytes as f64 / 1024_u64.pow(power) as f64),
    }
}

/// A duration in its two largest units, such as `3h5m`.
pub fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{}m", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{}d{}h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

/// A share such as `99.9%`, or `-` of nothing. It is rounded down, so that 100% means all.
pub fn percent(part: u64, whole: u64) -> String {
    match (u128::from(part) * 1_000).checked_div(whole.into()) {
        Some(tenths) => format!("{}.{}%", tenths / 10, tenths % 10),
        None => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_change_at_their_bounds() {
        let sizes = [0, 1_023, 1_024, 5 << 29, u64::MAX].map(bytes);
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 KiB", "2.5 GiB", "16.0 EiB"]);
        assert_eq!([59, 60, 3_599, 3_900, 90_000].map(duration), ["59s", "1m0s", "59m59s", "1h5m", "1d1h"]);
        assert_eq!(
            [percent(0, 0), percent(99_999, 100_000), percent(u64::MAX, u64::MAX)],
            ["-", "99.9%", "100.0%"]
        );
    }
}
