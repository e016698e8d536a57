// Package roles splits RBAC roles into individual permissions, so that tests can compare roles or omit one
// permission.
package roles

import (
	"bytes"
	"fmt"
	"os/exec"

	rbacv1 "k8s.io/api/rbac/v1"
	"sigs.k8s.io/yaml"
)

// Permission is a single permission: one verb on a non-resource URL, a resource, or a named object.
type Permission struct {
	Verb, Path, Group, Resource, Name string
}

// FromCommand runs a `weir rbac` command and returns the ClusterRoles it prints, by name. The command gets
// an empty environment unless it has one, so that it looks up no name in the developer's own cluster.
func FromCommand(command *exec.Cmd) (map[string]rbacv1.ClusterRole, error) {
	if command.Env == nil {
		command.Env = []string{"HOME=/nonexistent"}
	}
	out, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("%v: %w", command.Args, err)
	}
	found := map[string]rbacv1.ClusterRole{}
	for _, document := range bytes.Split(out, []byte("\n---\n")) {
		var role rbacv1.ClusterRole
		if err := yaml.UnmarshalStrict(document, &role); err != nil {
			return nil, fmt.Errorf("%v: %w\n%s", command.Args, err, document)
		}
		if role.Kind == "ClusterRole" {
			found[role.Name] = role
		}
	}
	return found, nil
}

// Split splits rules into individual permissions.
func Split(rules []rbacv1.PolicyRule) []Permission {
	var all []Permission
	for _, rule := range rules {
		names := rule.ResourceNames
		if len(names) == 0 {
			names = []string{""}
		}
		for _, verb := range rule.Verbs {
			for _, path := range rule.NonResourceURLs {
				all = append(all, Permission{Verb: verb, Path: path})
			}
			for _, group := range rule.APIGroups {
				for _, resource := range rule.Resources {
					for _, name := range names {
						all = append(all, Permission{Verb: verb, Group: group, Resource: resource, Name: name})
					}
				}
			}
		}
	}
	return all
}

// Rule converts the permission to a PolicyRule.
func (r Permission) Rule() rbacv1.PolicyRule {
	if r.Path != "" {
		return rbacv1.PolicyRule{Verbs: []string{r.Verb}, NonResourceURLs: []string{r.Path}}
	}
	rule := rbacv1.PolicyRule{Verbs: []string{r.Verb}, APIGroups: []string{r.Group}, Resources: []string{r.Resource}}
	if r.Name != "" {
		rule.ResourceNames = []string{r.Name}
	}
	return rule
}

// String formats the permission for use as a test name.
func (r Permission) String() string {
	if r.Path != "" {
		return r.Verb + " " + r.Path
	}
	text := r.Verb + " " + r.Resource
	if r.Group != "" {
		text += "." + r.Group
	}
	if r.Name != "" {
		text += " " + r.Name
	}
	return text
}
