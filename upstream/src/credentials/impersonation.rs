//! The `Impersonate-*` headers that a kubeconfig asks for. kube can build them too, but refuses names that are not ASCII.

use http::{HeaderMap, HeaderName, HeaderValue};
use kube::config::AuthInfo;
use percent_encoding::utf8_percent_encode;

use crate::error::LoadError;
use crate::front_proxy::ESCAPED_IN_NAMES;

pub(super) fn headers(user: &AuthInfo) -> Result<HeaderMap, LoadError> {
    let mut headers = HeaderMap::new();
    let mut append = |field: &str, suffix: &str, values: &[String]| {
        let invalid = || LoadError::credentials(format!("`{field}` cannot be sent in a header"));
        let name = HeaderName::try_from(format!("impersonate-{suffix}")).map_err(|_| invalid())?;
        for value in values {
            headers.append(&name, HeaderValue::from_bytes(value.as_bytes()).map_err(|_| invalid())?);
        }
        Ok::<_, LoadError>(())
    };
    append("as", "user", user.impersonate.as_slice())?;
    append("as-uid", "uid", user.impersonate_uid.as_slice())?;
    append("as-groups", "group", user.impersonate_groups.as_deref().unwrap_or_default())?;
    for (key, values) in user.impersonate_user_extra.iter().flatten() {
        append("as-user-extra", &format!("extra-{}", utf8_percent_encode(key, ESCAPED_IN_NAMES)), values)?;
    }
    Ok(headers)
}

#[test]
fn every_attribute_may_be_any_text_without_a_control_character() {
    let mut user = AuthInfo {
        impersonate: Some("josé".into()),
        impersonate_uid: Some("ü".into()),
        impersonate_groups: Some(vec!["a".into(), "é".into()]),
        impersonate_user_extra: Some([("weir.test/a%".into(), vec!["ö".into()])].into()),
        ..AuthInfo::default()
    };
    let line = |(name, value): (&HeaderName, &HeaderValue)| {
        format!("{name}: {}", String::from_utf8_lossy(value.as_bytes()))
    };
    let lines: Vec<_> = headers(&user).unwrap().iter().map(line).collect();
    let expected = ["user: josé", "uid: ü", "group: a", "group: é", "extra-weir.test%2fa%25: ö"];
    assert_eq!(lines, expected.map(|rest| format!("impersonate-{rest}")));

    user.impersonate_uid = Some("a\nb".into());
    assert!(format!("{:?}", headers(&user).unwrap_err()).contains("`as-uid`"));
}
