//! One line of Prometheus' text format.

/// A line such as `name{label="value"} 7`.
pub(super) struct Sample<'a> {
    pub(super) name: &'a str,
    /// The text between the braces.
    labels: &'a str,
    pub(super) value: f64,
    /// The text after the value.
    timestamp: &'a str,
}

impl<'a> Sample<'a> {
    /// Returns `None` for a comment, for other text, and for a value that no counter can have.
    pub(super) fn parse(line: &'a str) -> Option<Self> {
        let name_end = line.find(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':')?;
        let (name, rest) = line.split_at(name_end);
        let (labels, rest) = match rest.strip_prefix('{') {
            Some(rest) => rest.rsplit_once('}')?,
            None => ("", rest),
        };
        let mut words = rest.split_ascii_whitespace();
        let value: f64 = words.next()?.parse().ok()?;
        let timestamp = words.next().unwrap_or_default();
        // The bound keeps all sums and products finite.
        let is_count = (0.0..=u64::MAX as f64).contains(&value);
        (is_count && !name.is_empty()).then_some(Self { name, labels, value, timestamp })
    }

    /// The time since 1970 at which Prometheus has scraped the sample.
    pub(super) fn milliseconds(&self) -> Option<u64> {
        self.timestamp.parse().ok()
    }

    /// The value of a label with its escapes as they are, or `""` if the sample does not have the label.
    pub(super) fn label(&self, wanted: &str) -> &'a str {
        let mut labels = self.labels;
        while let Some((name, rest)) = labels.split_once("=\"") {
            let Some((value, rest)) = split_at_closing_quote(rest) else { break };
            if name.trim_start_matches([',', ' ']) == wanted {
                return value;
            }
            labels = rest;
        }
        ""
    }
}

fn split_at_closing_quote(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (index, byte) in text.bytes().enumerate() {
        if byte == b'"' && !is_escaped {
            return Some((&text[..index], &text[index + 1..]));
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_not_mistaken_for_part_of_another() {
        let line = r#"a_total{note="\",resource=\"no} \\",subresource="status",resource="pods"} 1e+03 17"#;
        let sample = Sample::parse(line).unwrap();
        assert_eq!((sample.name, sample.value, sample.milliseconds()), ("a_total", 1_000.0, Some(17)));
        assert_eq!([sample.label("resource"), sample.label("verb")], ["pods", ""]);
    }

    #[test]
    fn other_lines_are_no_samples() {
        for line in ["", "# HELP a 1", "a", "a{b=\"c\" 1", "a NaN", "a +Inf", "a -1", " 1", "é 1", "<html>"]
        {
            assert!(Sample::parse(line).is_none(), "{line}");
        }
    }
}
