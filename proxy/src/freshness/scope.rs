//! Derives the scope and selectors of a list or watch from its path and options.

use std::sync::Arc;

use weir_core::interest::{Interest, Scope};
use weir_core::options::{InvalidOption, ListOptions, ListScope};
use weir_core::selector::{FieldTarget, FieldTerm};

use crate::mirror::Mirror;

/// A read's interest, and the namespace that its continue tokens are relative to.
pub(crate) struct ReadScope {
    pub(crate) interest: Arc<Interest>,
    pub(crate) namespace: Option<Arc<str>>,
    pub(crate) list_scope: ListScope,
}

/// Combines the path's namespace and name with the selectors in `options`.
pub(crate) fn resolve_scope(
    mirror: &Mirror,
    options: &ListOptions,
    namespace: Option<&str>,
    name: Option<&str>,
) -> Result<ReadScope, InvalidOption> {
    let spec = mirror.spec();
    let fields = options.field_terms(spec.schema.table(), name)?;
    let exact = |target: FieldTarget| {
        let is_exact =
            |term: &&FieldTerm| term.target == target && !term.is_negated && !term.value.is_empty();
        fields.iter().find(is_exact).map(|term| term.value.clone())
    };
    let by_field = exact(FieldTarget::Namespace).filter(|_| spec.is_namespaced);
    let namespace: Option<Arc<str>> = namespace.map(Arc::from).or(by_field);
    let is_list = options.continue_token.is_empty();
    let name = exact(FieldTarget::Name);
    let shard = options.shard_selector()?;
    let scope = Scope { namespace: namespace.clone(), name };
    let is_point = scope.is_one_object(spec.is_namespaced) && is_list;
    Ok(ReadScope {
        interest: Arc::new(Interest::new(scope, options.label_selector.clone(), fields, shard)),
        namespace,
        list_scope: if is_point { ListScope::Object } else { ListScope::Collection },
    })
}
