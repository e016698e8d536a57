//! Tests of the causes against the manual.

use super::*;

#[test]
fn a_refusal_keeps_its_documented_cause_under_each_reason() {
    let manual = include_str!("../../../docs/reference/reasons.md");
    for (refusal, cause) in [
        (Refusal::Unsupported, "Unsupported"),
        (Refusal::Absent, "Absent"),
        (Refusal::Transient, "StartFailed"),
        (Refusal::Forbidden, "Forbidden"),
        (Refusal::ByNodes, "RefusedByNodes"),
        (Refusal::MemoryLimit, "TooLarge"),
    ] {
        assert!(manual.contains(&format!("| `not mirrored` | `{cause}` |")), "{cause}");
        for (pass, reason) in [
            (Pass::Refused(refusal), "not mirrored"),
            (Pass::ShardedRefused(refusal), "mirror is loading"),
            (Pass::TableRefused(refusal), "encoding"),
        ] {
            assert_eq!((pass.reason().label(), pass.cause()), (reason, Some(cause)));
        }
    }
}
