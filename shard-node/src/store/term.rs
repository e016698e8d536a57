//! Terms, such as `app=web` or `spec.nodeName=node-1`, that objects have and interests require. They let the log
//! find the changes of an interest, and the registry the interests of a change.
//!
//! A change can affect an interest only if it has a term of each of the interest's clauses. The reverse does not
//! hold, so callers still match whatever they find.

use smallvec::SmallVec;
use weir_core::interest::Interest;
use weir_core::selector::{FieldTarget, FieldTerm, LabelOperator, LabelRequirement};
use weir_core::{Object, fnv1a64, mix};

/// The most clauses taken from an interest, which bounds the work for a long selector.
const MAX_CLAUSES: usize = 16;
/// The most values of an `in` requirement that makes a clause. Each takes an entry in the registry.
const MAX_VALUES: usize = 8;

/// The hash of a term. Its bits are evenly distributed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TermHash(pub(super) u64);

/// Terms of which a matching object has at least one.
pub(crate) type Clause = SmallVec<TermHash, 1>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Term<'a> {
    Name(&'a str),
    Namespace(&'a str),
    /// A field's position in the field table, and its value. An empty value makes no term, because it also
    /// stands for a field that the object lacks.
    Field(usize, &'a [u8]),
    Label(&'a str, &'a str),
}

/// The distinct terms of both versions of an object. The previous version counts because an object that leaves a
/// selector causes a DELETED event.
pub(crate) fn terms_of_change(previous: Option<&Object>, current: &Object) -> SmallVec<TermHash, 32> {
    // Most changes leave all terms alone, and comparing is cheaper than hashing.
    let previous = previous.filter(|previous| terms_of(previous).ne(terms_of(current)));
    let mut terms: SmallVec<TermHash, 32> =
        previous.into_iter().chain([current]).flat_map(terms_of).map(Term::hash).collect();
    terms.sort_unstable();
    terms.dedup();
    terms
}

/// The clauses of an interest, starting with the kinds that usually select the fewest objects. Negations, tests for
/// a label's presence and shard ranges make none.
pub(crate) fn clauses_of(interest: &Interest) -> impl Iterator<Item = Clause> {
    let name = interest.scope.name.as_deref().map(|name| Term::Name(name).clause());
    let fields = interest.fields.iter().filter_map(field_clause);
    let labels = interest.labels.requirements().iter().filter_map(label_clause);
    let namespace = interest.scope.namespace.as_deref().map(|namespace| Term::Namespace(namespace).clause());
    name.into_iter().chain(fields).chain(labels).chain(namespace).take(MAX_CLAUSES)
}

fn terms_of(object: &Object) -> impl Iterator<Item = Term<'_>> {
    let fields = object.fields().enumerate().filter(|(_, value)| !value.is_empty());
    [Term::Name(object.key().name()), Term::Namespace(object.key().namespace())]
        .into_iter()
        .chain(fields.map(|(field, value)| Term::Field(field, value)))
        .chain(object.labels().map(|(key, value)| Term::Label(key, value)))
}

fn field_clause(field: &FieldTerm) -> Option<Clause> {
    if field.is_negated || field.value.is_empty() {
        return None;
    }
    let term = match field.target {
        FieldTarget::Name => Term::Name(&field.value),
        FieldTarget::Namespace => Term::Namespace(&field.value),
        FieldTarget::Field(index) => Term::Field(index, field.value.as_bytes()),
        FieldTarget::NeverSet => return None,
    };
    Some(term.clause())
}

fn label_clause(label: &LabelRequirement) -> Option<Clause> {
    let LabelOperator::In(values) = label.operator() else { return None };
    let terms = values.iter().map(|value| Term::Label(label.key(), value).hash());
    (values.len() <= MAX_VALUES).then(|| terms.collect())
}

impl Term<'_> {
    fn hash(self) -> TermHash {
        let (attribute, value) = match self {
            Self::Name(name) => (0, name.as_bytes()),
            Self::Namespace(namespace) => (1, namespace.as_bytes()),
            Self::Field(field, value) => (2 + field as u64, value),
            Self::Label(key, value) => (fnv1a64(key.as_bytes()), value.as_bytes()),
        };
        TermHash(mix(mix(attribute) ^ fnv1a64(value)))
    }

    fn clause(self) -> Clause {
        Clause::from([self.hash()])
    }
}
