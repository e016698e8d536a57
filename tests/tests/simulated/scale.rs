//! The sizes of heavy scenarios: small in the ordinary run, full in `make test-long`.

/// `long` if `WEIR_LONG` is set, otherwise `short`.
pub(crate) fn pick<T>(short: T, long: T) -> T {
    if std::env::var_os("WEIR_LONG").is_some_and(|value| !value.is_empty()) { long } else { short }
}
