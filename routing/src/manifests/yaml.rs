//! Writes JSON as block YAML that means the same in YAML 1.1, which kubectl reads, and in YAML 1.2.

use serde_json::Value;

/// The words that YAML 1.1 reads as booleans or null, and that some parsers read as numbers.
const RESERVED: [&str; 12] =
    ["y", "n", "yes", "no", "on", "off", "true", "false", "null", "inf", "infinity", "nan"];

pub(super) fn to_string(value: &Value) -> String {
    lines(value).into_iter().map(|line| line + "\n").collect()
}

fn lines(value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().flat_map(|(key, value)| field(&scalar(key), value)).collect()
        }
        Value::Array(items) if !items.is_empty() => {
            let item = |item| lines(item).into_iter().enumerate();
            let prefixed = |(index, line)| if index == 0 { format!("- {line}") } else { format!("  {line}") };
            items.iter().flat_map(item).map(prefixed).collect()
        }
        Value::String(text) if fits_literal_block(text) => {
            ["|"].into_iter().chain(text.lines()).map(str::to_owned).collect()
        }
        Value::String(text) => vec![scalar(text)],
        other => vec![other.to_string()],
    }
}

fn field(key: &str, value: &Value) -> Vec<String> {
    let mut lines = lines(value).into_iter();
    let (first, indent) = match value {
        Value::Object(fields) if !fields.is_empty() => (format!("{key}:"), "  "),
        Value::Array(items) if !items.is_empty() => (format!("{key}:"), ""),
        _ => (format!("{key}: {}", lines.next().unwrap_or_default()), "  "),
    };
    [first].into_iter().chain(lines.map(|line| format!("{indent}{line}"))).collect()
}

fn fits_literal_block(text: &str) -> bool {
    let is_printable = text.chars().all(|one| one == '\n' || one == ' ' || one.is_ascii_graphic());
    let last = text.strip_suffix('\n').and_then(|text| text.chars().last());
    is_printable && !text.starts_with([' ', '\n']) && last.is_some_and(|last| last.is_ascii_graphic())
}

fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '/')
        && text.chars().all(|one| one.is_ascii_alphanumeric() || "-_./".contains(one))
        && !RESERVED.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_plain {
        return text.to_owned();
    }
    // JSON leaves these as they are, but YAML forbids them or takes them for line breaks.
    let escape = |one: char| match one {
        '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
            format!("\\u{:04x}", u32::from(one))
        }
        _ => one.to_string(),
    };
    Value::from(text).to_string().chars().map(escape).collect()
}
