//! Tests of which subjects role and binding changes affect.

use super::*;

fn set(rbac: &mut Rbac, kind: Kind, text: &str) -> Option<Named> {
    rbac.set(kind, serde_json::from_str(text).unwrap())
}

fn key(kind: Kind, namespace: &str, name: &str) -> Key {
    Key { kind, namespace: namespace.into(), name: name.into() }
}

fn named(subjects: &[Subject], namespace: Option<&str>) -> Option<Named> {
    Some(Named { subjects: subjects.iter().cloned().collect(), namespace: namespace.map(Into::into) })
}

fn user(name: &str) -> Subject {
    Subject::User(name.into())
}

const READERS: &str = r#"{"metadata":{"name":"readers","namespace":"harbor"},"roleRef":{"kind":"Role","name":"reader"},
    "subjects":[{"kind":"User","name":"bob"},{"kind":"Group","name":"devs"},
    {"kind":"ServiceAccount","name":"crane","namespace":"yard"}]}"#;

#[test]
fn deleting_a_binding_affects_its_subjects_and_creating_one_does_not() {
    let mut rbac = Rbac::default();
    assert_eq!(set(&mut rbac, Kind::RoleBinding, READERS), None);
    assert_eq!(set(&mut rbac, Kind::RoleBinding, READERS), None, "nothing changed");
    let all = [user("bob"), Subject::Group("devs".into()), user("system:serviceaccount:yard:crane")];
    assert_eq!(rbac.delete(&key(Kind::RoleBinding, "harbor", "readers")), named(&all, Some("harbor")));
    assert_eq!(rbac.delete(&key(Kind::RoleBinding, "harbor", "readers")), None);
}

#[test]
fn updating_a_binding_affects_the_removed_subjects() {
    let mut rbac = Rbac::default();
    set(&mut rbac, Kind::RoleBinding, READERS);
    let fewer = READERS.replace(r#"{"kind":"User","name":"bob"},"#, "");
    assert_eq!(set(&mut rbac, Kind::RoleBinding, &fewer), named(&[user("bob")], Some("harbor")));
    assert_eq!(set(&mut rbac, Kind::RoleBinding, READERS), None, "a subject was added");
    let none =
        r#"{"metadata":{"name":"readers","namespace":"harbor"},"roleRef":{"kind":"Role","name":"reader"}}"#;
    assert_eq!(set(&mut rbac, Kind::RoleBinding, none).unwrap().subjects.len(), 3);
}

#[test]
fn changing_a_roles_rules_affects_its_bound_subjects() {
    let mut rbac = Rbac::default();
    let role = r#"{"metadata":{"name":"reader"},"rules":[{"verbs":["list","watch"]}]}"#;
    set(&mut rbac, Kind::ClusterRole, role);
    let bound = |name: &str, namespace: &str, user: &str| {
        format!(
            r#"{{"metadata":{{"name":"{name}","namespace":"{namespace}"}},"roleRef":{{"kind":"ClusterRole","name":"reader"}},
            "subjects":[{{"kind":"User","name":"{user}"}}]}}"#
        )
    };
    set(&mut rbac, Kind::RoleBinding, &bound("a", "harbor", "bob"));
    assert_eq!(set(&mut rbac, Kind::ClusterRole, role), None, "its rules are the same");
    let less = role.replace(r#","watch""#, "");
    assert_eq!(set(&mut rbac, Kind::ClusterRole, &less), named(&[user("bob")], Some("harbor")));
    // A namespaced Role with the same name is a different role.
    let own = r#"{"metadata":{"name":"reader","namespace":"harbor"},"rules":[]}"#;
    set(&mut rbac, Kind::Role, own);
    assert_eq!(rbac.delete(&key(Kind::Role, "harbor", "reader")), None);
    set(&mut rbac, Kind::ClusterRoleBinding, &bound("b", "", "eve"));
    let both = named(&[user("bob"), user("eve")], None);
    assert_eq!(rbac.delete(&key(Kind::ClusterRole, "", "reader")), both);
}

#[test]
fn objects_missing_from_a_relist_are_deleted() {
    let mut rbac = Rbac::default();
    set(&mut rbac, Kind::RoleBinding, READERS);
    set(&mut rbac, Kind::ClusterRole, r#"{"metadata":{"name":"other"},"rules":[]}"#);
    let kept = HashSet::from([key(Kind::RoleBinding, "harbor", "readers")]);
    assert_eq!(rbac.retain(Kind::RoleBinding, &kept), []);
    assert_eq!(rbac.retain(Kind::RoleBinding, &HashSet::new()).len(), 1);
    assert_eq!((rbac.bindings.len(), rbac.roles.len()), (0, 1), "other resources are untouched");
}

#[test]
fn a_service_account_without_a_namespace_is_in_that_of_its_binding() {
    let mut rbac = Rbac::default();
    for namespace in ["", r#","namespace":"""#] {
        set(&mut rbac, Kind::RoleBinding, &READERS.replace(r#","namespace":"yard""#, namespace));
        let lost = rbac.delete(&key(Kind::RoleBinding, "harbor", "readers")).unwrap();
        assert!(lost.subjects.contains(&user("system:serviceaccount:harbor:crane")), "{lost:?}");
    }
}
