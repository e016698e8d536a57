//! The feed: lists and watches one mirror's resource on one upstream instance, and delivers it to shards.
//!
//! Read the modules in this order. The first five rows are the path of an event.
//!
//! | module | holds |
//! |---|---|
//! | [`ring`] | the recent events, so that the upstream watch never waits for a subscriber |
//! | [`handle`], [`subscription`] | the state that the reflector shares with its subscribers |
//! | [`plan`] | the choice of the instance to read, and whether to list or watch |
//! | [`reflector`] | the loop that carries that out |
//! | `connection`, [`request`], [`list`], `page_retry`, [`watch`], `error` | its requests to one instance |
//! | [`discovery`], `facts` | what upstream says about the resource, and how it formats responses |
//! | `definition`, `api_service`, `object_watch` | the CRD and the APIService of a custom resource, and their changes |
//! | [`verify`], `witness`, [`consistency`] | the checks for a restored etcd, and that the shards hold what upstream does |
//! | [`freshness`] | the probes behind a consistent read |
//! | `side_requests`, `gap` | further lists and watches, for a catch-up or a subscriber that is behind |
//! | `idle`, `restarts` | the probes that keep a quiet feed's position recent |
//! | `health`, [`metrics`] | the feed's status |
//!
//! Each feed reads discovery, `/version` and the cluster's identity, which is the uid of `kube-system`, for
//! itself. Feeds cannot share the results: each feed has a connection of its own, and behind one address any
//! new connection may reach another Kubernetes release or another cluster.

mod api_service;
mod connection;
pub(crate) mod consistency;
pub(crate) mod count;
mod definition;
pub(crate) mod discovery;
mod error;
mod facts;
pub(crate) mod freshness;
pub(crate) mod gap;
pub(crate) mod handle;
pub(crate) mod health;
mod idle;
pub(crate) mod list;
pub(crate) mod metrics;
mod object_watch;
mod page_retry;
pub(crate) mod plan;
pub(crate) mod reflector;
pub(crate) mod request;
mod restarts;
pub(crate) mod ring;
mod side_requests;
pub(crate) mod subscription;
pub(crate) mod verify;
pub(crate) mod watch;
mod witness;
