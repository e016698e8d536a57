//! The check of the certificate reader, shared by the fuzz target and the test of its seeds.

use super::{certificate::Certificate, policies::PolicyCheck, subject::Subject};

/// Reads `input` as a certificate, and applies its constraints to itself. Nothing may panic.
pub(super) fn check(input: &[u8]) {
    let Some(certificate) = Certificate::parse(input) else { return };
    assert!(Certificate::parse(&input[..input.len() - 1]).is_none(), "a truncated certificate was read");
    assert!(Certificate::parse(&[input, &[0]].concat()).is_none(), "trailing bytes were ignored");
    let subject = Subject::read(certificate.subject());
    let Some(decoded) = certificate.decode() else { return };
    assert!(subject.is_some(), "a valid certificate has an unreadable subject");
    let extensions = &decoded.extensions;
    for name in &extensions.names {
        name.is_for_host("weir.example");
        assert!(!name.host().is_some_and(|host| host.contains(char::is_control)), "a name is not escaped");
    }
    if let Some(constraints) = &extensions.name_constraints {
        let each = extensions.names.chunks(1).all(|name| constraints.allow(name));
        assert!(each || !constraints.allow(&extensions.names), "one name hides another");
    }
    if let Some(check) = PolicyCheck::new().through(&extensions.policies, false) {
        check.allows(&extensions.policies);
    }
}
