//! Tests of which subjects role and binding changes affect.

use super::*;

fn set(rbac: &mut RbacIndex, kind: RbacKind, text: &str) -> Option<RbacChange> {
    rbac.set(serde_json::from_str::<RbacObject<'_>>(text).unwrap().into_entry(kind))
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
fn deleting_all_objects_of_a_resource_frees_their_entries_and_no_others() {
    let mut rbac = RbacIndex::default();
    set(&mut rbac, RbacKind::ClusterRole, r#"{"metadata":{"name":"other"},"rules":[]}"#);
    let bytes = rbac.bytes;
    set(&mut rbac, RbacKind::RoleBinding, READERS);
    set(&mut rbac, RbacKind::RoleBinding, &READERS.replace("bob", "robert"));
    let keys: Vec<_> = rbac.keys(RbacKind::RoleBinding).collect();
    assert_eq!(keys, [ObjectKey::new("harbor", "readers")]);
    rbac.delete(&RbacKey::new(RbacKind::RoleBinding, &keys[0]));
    assert_eq!((rbac.bindings.len(), rbac.roles.len(), rbac.bytes), (0, 1, bytes));
    assert!(rbac.by_subject.is_empty() && rbac.by_role.is_empty());
}

/// A binding in `harbor` of a Role to the users with these numbers.
fn binding_of(name: &str, role: &str, users: std::ops::Range<usize>) -> String {
    let subjects: Vec<_> = users.map(|number| format!(r#"{{"kind":"User","name":"u{number}"}}"#)).collect();
    format!(
        r#"{{"metadata":{{"name":"{name}","namespace":"harbor"}},"roleRef":{{"kind":"Role","name":"{role}"}},
        "subjects":[{}]}}"#,
        subjects.join(",")
    )
}

#[test]
fn a_large_binding_is_not_indexed_and_a_change_of_its_subjects_affects_anyone() {
    let long_name = "r".repeat(100_000);
    for (role, users) in [("reader", 2_000), (&*long_name, 20)] {
        let mut rbac = RbacIndex::default();
        for _ in 0..2 {
            assert_eq!(set(&mut rbac, RbacKind::RoleBinding, &binding_of("b", role, 0..users)), None);
        }
        assert!(rbac.by_subject.is_empty());
        let anyone = change(&[Subject::Anyone], Some("harbor"));
        assert_eq!(set(&mut rbac, RbacKind::RoleBinding, &binding_of("b", role, 1..users)), anyone);
        assert_eq!(rbac.delete(&key(RbacKind::RoleBinding, "harbor", "b")), anyone);
        assert!(anyone.unwrap().affects(&Identity::default()));
    }
}

#[test]
fn a_change_of_a_role_with_very_many_subjects_affects_anyone_in_its_scope() {
    let mut rbac = RbacIndex::default();
    set(&mut rbac, RbacKind::Role, r#"{"metadata":{"name":"reader","namespace":"harbor"},"rules":[]}"#);
    for index in 0..11 {
        let binding = binding_of(&format!("b{index}"), "reader", index * 1_000..(index + 1) * 1_000);
        set(&mut rbac, RbacKind::RoleBinding, &binding);
    }
    assert!(!rbac.by_subject.is_empty());
    let deleted = rbac.delete(&key(RbacKind::Role, "harbor", "reader"));
    assert_eq!(deleted, change(&[Subject::Anyone], Some("harbor")));
}

#[test]
fn long_names_count_towards_the_capacity() {
    let mut rbac = RbacIndex { bytes: MAX_BYTES - 100_000, ..RbacIndex::default() };
    set(&mut rbac, RbacKind::RoleBinding, &binding_of("short", "reader", 0..1));
    assert!(!rbac.is_full());
    set(&mut rbac, RbacKind::RoleBinding, &binding_of("long", &"r".repeat(100_000), 0..0));
    assert!(rbac.is_full());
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
