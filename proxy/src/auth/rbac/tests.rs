//! Tests of which subjects role and binding changes affect.

use super::*;

fn set(rbac: &mut RbacIndex, kind: RbacKind, text: &str) -> Option<RbacChange> {
    rbac.set(kind, serde_json::from_str(text).unwrap())
}

fn key(kind: RbacKind, namespace: &str, name: &str) -> RbacKey {
    RbacKey { kind, namespace: namespace.into(), name: name.into() }
}

fn change(subjects: &[Subject], namespace: Option<&str>) -> Option<RbacChange> {
    Some(RbacChange { subjects: subjects.iter().cloned().collect(), namespace: namespace.map(Into::into) })
}

fn user(name: &str) -> Subject {
    Subject::User(name.into())
}

const READERS: &str = r#"{"metadata":{"name":"readers","namespace":"harbor"},"roleRef":{"kind":"Role","name":"reader"},
    "subjects":[{"kind":"User","name":"bob"},{"kind":"Group","name":"devs"},
    {"kind":"ServiceAccount","name":"crane","namespace":"yard"}]}"#;

#[test]
fn deleting_a_binding_affects_its_subjects_and_creating_one_does_not() {
    let mut rbac = RbacIndex::default();
    assert_eq!(set(&mut rbac, RbacKind::RoleBinding, READERS), None);
    assert_eq!(set(&mut rbac, RbacKind::RoleBinding, READERS), None, "nothing changed");
    let subjects = [user("bob"), Subject::Group("devs".into()), user("system:serviceaccount:yard:crane")];
    assert_eq!(
        rbac.delete(&key(RbacKind::RoleBinding, "harbor", "readers")),
        change(&subjects, Some("harbor"))
    );
    assert_eq!(rbac.delete(&key(RbacKind::RoleBinding, "harbor", "readers")), None);
}

#[test]
fn updating_a_binding_affects_the_removed_subjects() {
    let mut rbac = RbacIndex::default();
    set(&mut rbac, RbacKind::RoleBinding, READERS);
    let fewer = READERS.replace(r#"{"kind":"User","name":"bob"},"#, "");
    assert_eq!(set(&mut rbac, RbacKind::RoleBinding, &fewer), change(&[user("bob")], Some("harbor")));
    assert_eq!(set(&mut rbac, RbacKind::RoleBinding, READERS), None, "a subject was added");
    let none =
        r#"{"metadata":{"name":"readers","namespace":"harbor"},"roleRef":{"kind":"Role","name":"reader"}}"#;
    assert_eq!(set(&mut rbac, RbacKind::RoleBinding, none).unwrap().subjects.len(), 3);
}

#[test]
fn changing_a_roles_rules_affects_its_bound_subjects() {
    let mut rbac = RbacIndex::default();
    let role = r#"{"metadata":{"name":"reader"},"rules":[{"verbs":["list","watch"]}]}"#;
    set(&mut rbac, RbacKind::ClusterRole, role);
    let bound = |name: &str, namespace: &str, user: &str| {
        format!(
            r#"{{"metadata":{{"name":"{name}","namespace":"{namespace}"}},"roleRef":{{"kind":"ClusterRole","name":"reader"}},
            "subjects":[{{"kind":"User","name":"{user}"}}]}}"#
        )
    };
    set(&mut rbac, RbacKind::RoleBinding, &bound("a", "harbor", "bob"));
    assert_eq!(set(&mut rbac, RbacKind::ClusterRole, role), None, "its rules are the same");
    let less = role.replace(r#","watch""#, "");
    assert_eq!(set(&mut rbac, RbacKind::ClusterRole, &less), change(&[user("bob")], Some("harbor")));
    // A namespaced Role with the same name is a different role.
    let scope = r#"{"metadata":{"name":"reader","namespace":"harbor"},"rules":[]}"#;
    set(&mut rbac, RbacKind::Role, scope);
    assert_eq!(rbac.delete(&key(RbacKind::Role, "harbor", "reader")), None);
    set(&mut rbac, RbacKind::ClusterRoleBinding, &bound("b", "", "eve"));
    let both = change(&[user("bob"), user("eve")], None);
    assert_eq!(rbac.delete(&key(RbacKind::ClusterRole, "", "reader")), both);
}

#[test]
fn objects_missing_from_a_relist_are_deleted() {
    let mut rbac = RbacIndex::default();
    set(&mut rbac, RbacKind::RoleBinding, READERS);
    set(&mut rbac, RbacKind::ClusterRole, r#"{"metadata":{"name":"other"},"rules":[]}"#);
    let kept = HashSet::from([key(RbacKind::RoleBinding, "harbor", "readers")]);
    assert_eq!(rbac.retain(RbacKind::RoleBinding, &kept), []);
    assert_eq!(rbac.retain(RbacKind::RoleBinding, &HashSet::new()).len(), 1);
    assert_eq!((rbac.bindings.len(), rbac.roles.len()), (0, 1), "other resources are untouched");
    assert!(rbac.by_subject.is_empty());
}

#[test]
fn a_service_account_without_a_namespace_is_in_that_of_its_binding() {
    let mut rbac = RbacIndex::default();
    for namespace in ["", r#","namespace":"""#] {
        set(&mut rbac, RbacKind::RoleBinding, &READERS.replace(r#","namespace":"yard""#, namespace));
        let removed = rbac.delete(&key(RbacKind::RoleBinding, "harbor", "readers")).unwrap();
        assert!(removed.subjects.contains(&user("system:serviceaccount:harbor:crane")), "{removed:?}");
    }
}
