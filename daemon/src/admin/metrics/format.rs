//! The formats of `/metrics`, and the choice between them by the `Accept` header.

use http::{HeaderMap, header::ACCEPT};
use prometheus_client::encoding::prometheus_text;

/// An exposition format. The samples have the same names in both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Prometheus' text format 0.0.4, which every scraper and promtool read.
    Text,
    /// OpenMetrics 1.0.0.
    OpenMetrics,
}

impl Format {
    /// OpenMetrics if the request names it and ranks no type above it that covers the text format.
    pub(crate) fn negotiate(headers: &HeaderMap) -> Self {
        let open_metrics = quality(headers, &["application/openmetrics-text"]);
        let text = quality(headers, &["text/plain", "text/*", "*/*"]);
        if open_metrics > 0.0 && open_metrics >= text { Self::OpenMetrics } else { Self::Text }
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self {
            Self::Text => prometheus_text::CONTENT_TYPE,
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// The highest `q` that the request gives one of `media_types`; 0 if it names none.
fn quality(headers: &HeaderMap, media_types: &[&str]) -> f32 {
    let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let qualities = values.flat_map(|value| value.split(',')).filter_map(|range| {
        let mut parts = range.split(';').map(str::trim);
        let media_type = parts.next()?;
        let quality = parts.find_map(|part| part.strip_prefix("q=")).map_or(Ok(1.0), str::parse::<f32>);
        quality.ok().filter(|_| media_types.iter().any(|wanted| wanted.eq_ignore_ascii_case(media_type)))
    });
    qualities.fold(0.0, f32::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn negotiate(accept: &str) -> Format {
        Format::negotiate(&HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]))
    }

    #[test]
    fn openmetrics_is_served_only_to_a_client_that_prefers_it() {
        let prometheus =
            "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        for accept in [prometheus, "Application/OpenMetrics-Text", "*/*, application/openmetrics-text"] {
            assert_eq!(negotiate(accept), Format::OpenMetrics, "{accept}");
        }
        for accept in [
            "",
            "*/*",
            "text/plain",
            "application/json",
            "application/openmetrics-text; q=0",
            "application/openmetrics-text;q=high",
            "application/openmetrics-text;q=NaN",
            "application/openmetrics-text;q=0.4, text/plain;version=0.0.4",
        ] {
            assert_eq!(negotiate(accept), Format::Text, "{accept}");
        }
        assert_eq!(Format::negotiate(&HeaderMap::new()), Format::Text);
    }
}
