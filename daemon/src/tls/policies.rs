//! Certificate policies (RFC 5280, 6.1). Kubernetes asks for no policy, so they decide only where a certificate of the
//! chain requires an explicit one.

use std::collections::BTreeSet;

use super::der::{self, OBJECT_IDENTIFIER, SEQUENCE, content, element, optional};

const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];

/// The policy extensions of one certificate. Policies are DER-encoded object identifiers.
#[derive(Debug, Default)]
pub(super) struct Policies<'a> {
    asserted: BTreeSet<&'a [u8]>,
    mappings: Vec<Mapping<'a>>,
    /// The number of further certificates after which each restriction applies.
    require_explicit: Option<usize>,
    inhibit_mapping: Option<usize>,
    inhibit_any: Option<usize>,
}

#[derive(Debug)]
struct Mapping<'a> {
    from: &'a [u8],
    to: &'a [u8],
}

impl<'a> Policies<'a> {
    pub(super) fn read_asserted(&mut self, list: &'a [u8]) -> Option<()> {
        for id in der::each(list, SEQUENCE, |policy| content(policy, OBJECT_IDENTIFIER))? {
            (der::is_identifier(id) && self.asserted.insert(id)).then_some(())?;
        }
        Some(())
    }

    pub(super) fn read_mappings(&mut self, list: &'a [u8]) -> Option<()> {
        self.mappings = der::each(list, SEQUENCE, |pair| {
            let (from, rest) = element(pair, OBJECT_IDENTIFIER)?;
            Some(Mapping { from, to: content(rest, OBJECT_IDENTIFIER)? })
        })?;
        Some(())
    }

    pub(super) fn read_constraints(&mut self, fields: &[u8]) -> Option<()> {
        let (require_explicit, rest) = optional(fields, 0x80)?;
        let (inhibit_mapping, _) = optional(rest, 0x81)?;
        self.require_explicit = count(require_explicit)?;
        self.inhibit_mapping = count(inhibit_mapping)?;
        Some(())
    }

    pub(super) fn read_inhibit_any(&mut self, integer: &[u8]) -> Option<()> {
        self.inhibit_any = count(Some(integer))?;
        Some(())
    }

    /// The policies of this certificate that its issuers expect.
    fn among(&self, expected: &BTreeSet<&'a [u8]>, may_assert_any: bool) -> BTreeSet<&'a [u8]> {
        let is_expected = |id: &&[u8]| expected.contains(id) || expected.contains(ANY_POLICY);
        let named = self.asserted.iter().copied().filter(|id| *id != ANY_POLICY).filter(is_expected);
        let asserts_all = may_assert_any && self.asserted.contains(ANY_POLICY);
        named.chain(expected.iter().copied().filter(|_| asserts_all)).collect()
    }

    /// The policies that this CA expects of the next certificate, if `valid` are its own.
    fn mapped(&self, mut valid: BTreeSet<&'a [u8]>, may_map: bool) -> BTreeSet<&'a [u8]> {
        let applies = |from| may_map && (valid.contains(from) || valid.contains(ANY_POLICY));
        let applied = self.mappings.iter().filter(|mapping| applies(mapping.from));
        let targets: Vec<_> = applied.map(|mapping| mapping.to).collect();
        for mapping in &self.mappings {
            valid.remove(mapping.from);
        }
        valid.extend(targets);
        valid
    }
}

/// Decodes an optional count. Like Go, it takes a negative one as absent.
fn count(integer: Option<&[u8]>) -> Option<Option<usize>> {
    let Some(integer) = integer else { return Some(None) };
    Some(usize::try_from(der::small_integer(integer)?).ok())
}

/// The state of the check on the way from below the root to the leaf. Only the last level of the RFC's tree is kept,
/// since any policy that reaches the leaf will do.
pub(super) struct PolicyCheck<'a> {
    expected: BTreeSet<&'a [u8]>,
    /// Whether every certificate so far has had policies.
    is_unbroken: bool,
    until_explicit: usize,
    until_no_mapping: usize,
    until_no_any: usize,
}

impl<'a> PolicyCheck<'a> {
    pub(super) fn new() -> Self {
        Self {
            expected: BTreeSet::from([ANY_POLICY]),
            is_unbroken: true,
            until_explicit: usize::MAX,
            until_no_mapping: usize::MAX,
            until_no_any: usize::MAX,
        }
    }

    /// Adds an intermediate CA. Returns `None` if it makes the chain invalid.
    pub(super) fn through(self, ca: &Policies<'a>, is_self_issued: bool) -> Option<Self> {
        let is_unbroken = self.is_unbroken && !ca.asserted.is_empty();
        let may_map = self.until_no_mapping > 0;
        let maps_any = ca.mappings.iter().any(|mapping| [mapping.from, mapping.to].contains(&ANY_POLICY));
        if is_unbroken && may_map && maps_any {
            return None;
        }
        let next = |left: usize, own: Option<usize>| {
            left.saturating_sub(usize::from(!is_self_issued)).min(own.unwrap_or(usize::MAX))
        };
        Some(Self {
            expected: ca.mapped(ca.among(&self.expected, self.until_no_any > 0 || is_self_issued), may_map),
            is_unbroken,
            until_explicit: next(self.until_explicit, ca.require_explicit),
            until_no_mapping: next(self.until_no_mapping, ca.inhibit_mapping),
            until_no_any: next(self.until_no_any, ca.inhibit_any),
        })
    }

    pub(super) fn allows(&self, leaf: &Policies<'a>) -> bool {
        let needs_policy = self.until_explicit <= 1 || leaf.require_explicit == Some(0);
        !needs_policy || !leaf.among(&self.expected, self.until_no_any > 0).is_empty()
    }
}
