// Classifying weir's own requests.

package audit

import (
	"net/url"
	"strings"
)

// The prefix and suffixes of the user agents of weir's own requests. The version between them is not matched.
const (
	feedSuffix   = "(feed)"
	reviewSuffix = "(review)"
	proofSuffix  = "(proof)"
	ownPrefix    = "weir/"
)

// feedPageSize is the limit of a feed's first page.
const feedPageSize = "500"

// Source identifies the originator of an upstream request.
type Source int

// The sources that the suite distinguishes.
const (
	Client Source = iota
	Feed
	Review
	Proof
)

// Source classifies the request by its user agent. The user name would not do: an access review is sent with
// the client's token.
func (e Entry) Source() Source {
	if !strings.HasPrefix(e.UserAgent, ownPrefix) {
		return Client
	}
	switch {
	case strings.HasSuffix(e.UserAgent, feedSuffix):
		return Feed
	case strings.HasSuffix(e.UserAgent, reviewSuffix):
		return Review
	case strings.HasSuffix(e.UserAgent, proofSuffix):
		return Proof
	default:
		return Client
	}
}

// From returns the entries with the given source.
func From(entries []Entry, source Source) []Entry {
	var kept []Entry
	for _, e := range entries {
		if e.Source() == source {
			kept = append(kept, e)
		}
	}
	return kept
}

// IsLoad reports whether the entry is the first page of a list with which a feed loads a mirror. Its limit tells it from the
// probes, comparisons and periodic samples that feeds also send.
func (e Entry) IsLoad() bool {
	_, text, _ := strings.Cut(e.URI, "?")
	query, _ := url.ParseQuery(text)
	return e.Source() == Feed && e.Verb == "list" && query.Get("limit") == feedPageSize && !query.Has("continue")
}

// IsComparison reports whether the entry is a page of the metadata-only list that a feed compares with its shards after a
// break in contact. Such a list loads no mirror.
func (e Entry) IsComparison() bool {
	_, rest, found := strings.Cut(e.URI, "?limit=1000&")
	isExact := strings.HasSuffix(rest, "&resourceVersionMatch=Exact") || strings.HasPrefix(rest, "continue=")
	return e.Source() == Feed && e.Verb == "list" && found && isExact
}

// IsFlagz reports whether the entry is a request for /flagz. If weir is denied it, every decision is an access
// review.
func (e Entry) IsFlagz() bool { return e.URI == "/flagz" }

// IsOptionalRBACList reports whether the entry is one of weir's optional RBAC lists, which let it detect
// revoked permissions immediately. weir attempts them without checking its access and keeps working if they
// are denied.
func (e Entry) IsOptionalRBACList() bool {
	return e.Verb == "list" && strings.HasPrefix(e.URI, "/apis/rbac.authorization.k8s.io/v1/")
}
