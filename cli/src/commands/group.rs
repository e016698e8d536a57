//! `weir group`: prints the members of a sharded controller's group, and the member that owns an object.

mod table;

use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use serde::Serialize;
use serde_json::Value;
use weir_core::{GroupVersionResource, RequestTarget, Slot};
use weir_daemon::Lifecycle;
use weir_routing::{client, items};
use weir_shard_node::preferred_version;
use weir_upstream::{Connection, Origin, Upstream, UpstreamOptions};

use self::table::{Member, Table};
use crate::args::parse;
use crate::cluster::objects::text;
use crate::cluster::requests;
use crate::error::CliError;
use crate::names::Resolver;
use crate::output::{self, OutputFormat};
use crate::report::text::Text;

const EXAMPLES: &str = "\
Examples:
  # Show the members of the group whose Lease is site-operator, and their slots.
  weir group site-operator --namespace sites-system

  # Also show the member that reconciles the Site blog in the namespace shop.
  weir group site-operator --namespace sites-system --object sites/shop/blog";

/// Arguments of `weir group`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct GroupArguments {
    /// Name of the group, which is that of its Lease.
    #[arg(value_name = "GROUP", value_parser = parse::object_name)]
    group: String,
    /// Namespace of the Lease. Defaults to that of the kubeconfig's context.
    #[arg(short, long, value_name = "NAME", value_parser = parse::namespace)]
    namespace: Option<String>,
    /// Object whose owner is shown. Name the resource as for kubectl, and leave the namespace out if the object has none.
    #[arg(long, value_name = "RESOURCE/NAMESPACE/NAME", value_parser = object)]
    object: Option<ObjectName>,
    /// Kubeconfig of a user who may get the Lease and the object. Defaults to the files in $KUBECONFIG, then ~/.kube/config,
    /// then the pod's service account.
    #[arg(long, value_name = "FILE", value_parser = parse::path_or_empty())]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use instead of the current one.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = OutputFormat::Text)]
    output: OutputFormat,
}

#[derive(Clone, Debug)]
struct ObjectName {
    resource: String,
    namespace: Option<String>,
    name: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    members: Vec<Member>,
    free_slots: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<Owner>,
    /// The Lease does not say which kinds are owned, so a child has both answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    controller: Option<Owner>,
}

/// The member that has the slot of an object.
#[derive(Serialize)]
struct Owner {
    kind: Text,
    name: Text,
    slot: usize,
    /// `None` while the slot is free.
    member: Option<Text>,
    pod: Option<Text>,
}

/// Prints the report once.
pub(crate) async fn group(arguments: GroupArguments) -> Result<(), CliError> {
    let lifecycle = Lifecycle::new();
    let origin = Origin::Kubeconfig { path: arguments.kubeconfig, context: arguments.context };
    let upstream = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await;
    let upstream = upstream.map_err(|error| CliError::usage("--kubeconfig", error))?;
    let connection = Box::pin(client::connect(&upstream)).await;
    let connection = connection.map_err(|error| CliError::failed("connect to the cluster", error))?;

    let namespace = arguments.namespace.as_deref().or(upstream.namespace()).unwrap_or("default");
    let table = Box::pin(read_table(&connection, namespace, &arguments.group)).await.map_err(|error| {
        let error = error.context(format!("{} in the namespace {namespace}", arguments.group));
        CliError::failed("read the group's Lease", error)
    })?;
    let object = match &arguments.object {
        Some(name) => Some(Box::pin(read_object(&upstream, &connection, name)).await?),
        None => None,
    };
    let report = Report::new(table, object.as_ref());
    let text = match arguments.output {
        OutputFormat::Text => report.render(),
        OutputFormat::Json => output::json(&report),
    };
    output::print(&text).map(drop)
}

async fn read_table(connection: &Connection, namespace: &str, group: &str) -> anyhow::Result<Table> {
    let leases = GroupVersionResource::new("coordination.k8s.io", "v1", "leases");
    let path = RequestTarget::collection(&leases, Some(namespace)).with_segment(group);
    Ok(Table::of_lease(&requests::get(connection, &path.to_string()).await?)?)
}

async fn read_object(
    upstream: &Upstream,
    connection: &Connection,
    name: &ObjectName,
) -> Result<Value, CliError> {
    let found = Resolver::new(upstream).resolve(&name.resource).await;
    let found = found.map_err(|unknown| CliError::Usage(format!("--object: {unknown}")))?;
    let [found] = found.as_slice() else {
        return Err(CliError::Usage(format!(
            "--object: {} stands for several resources; name one",
            name.resource
        )));
    };
    let resource = preferred_version(upstream, &found.named.resource).await;
    let resource = resource.map_err(|error| CliError::failed("find the object's resource", error))?;
    let path =
        RequestTarget::collection(&resource, name.namespace.as_deref()).with_segment(&name.name).to_string();
    requests::get(connection, &path).await.map_err(|error| {
        let hint = if name.namespace.is_none() {
            "; if it has a namespace, write RESOURCE/NAMESPACE/NAME"
        } else {
            ""
        };
        CliError::failed("get the object", anyhow!("{path}: {:#}{hint}", anyhow::Error::new(error)))
    })
}

impl Report {
    fn new(table: Table, object: Option<&Value>) -> Self {
        let owner = |kind: &Value, identity: &Value| {
            let slot = Slot::of_uid(text(&identity["uid"]));
            let member = table.owner_of(slot);
            Owner {
                kind: text(kind).into(),
                name: text(&identity["name"]).into(),
                slot: slot.index(),
                member: member.map(|member| member.name.clone()),
                pod: member.map(|member| member.pod.clone()),
            }
        };
        let references = object.map_or_default(|object| items(&object["metadata"]["ownerReferences"]));
        let controller = references.iter().find(|reference| reference["controller"] == true);
        Self {
            object: object.map(|object| owner(&object["kind"], &object["metadata"])),
            controller: controller.map(|reference| owner(&reference["kind"], reference)),
            free_slots: table.free_slots(),
            members: table.members,
        }
    }

    fn render(&self) -> String {
        let mut lines = vec!["MEMBER\tPOD\tSTATE\tCOUNT\tSLOTS".to_owned()];
        lines.extend(self.members.iter().map(|member| {
            let Member { name, pod, slots, slot_count, leaving, .. } = member;
            format!("{name}\t{pod}\t{}\t{slot_count}\t{slots}", if *leaving { "leaving" } else { "active" })
        }));
        if self.members.is_empty() {
            lines = vec!["The group has no members.".to_owned()];
        }
        if self.free_slots > 0 {
            lines.extend([
                String::new(),
                format!("{} of {} slots have no owner.", self.free_slots, Slot::COUNT),
            ]);
        }
        lines.extend(self.object.iter().map(|object| format!("\n{}", object.describe())));
        lines.extend(self.controller.iter().map(|controller| {
            format!(
                "If its kind is declared as owned, it follows its controller instead:\n{}",
                controller.describe()
            )
        }));
        output::align(&lines)
    }
}

impl Owner {
    fn describe(&self) -> String {
        let Self { kind, name, slot, member, pod } = self;
        // Pods with long names can differ only after the cut, but their members' names still do.
        match member.as_ref().zip(pod.as_ref()) {
            Some((member, pod)) => {
                format!("{kind} {name} is in slot {slot}, which belongs to the pod {pod} (member {member}).")
            }
            None => format!("{kind} {name} is in slot {slot}, which has no owner now."),
        }
    }
}

fn object(text: &str) -> Result<ObjectName, &'static str> {
    let (resource, namespace, name) = match text.split('/').collect::<Vec<_>>()[..] {
        [resource, name] => (resource, None, name),
        [resource, namespace, name] => (resource, Some(parse::namespace(namespace)?), name),
        _ => return Err("expected RESOURCE/NAMESPACE/NAME or RESOURCE/NAME, such as sites/shop/blog"),
    };
    Ok(ObjectName { resource: resource.to_owned(), namespace, name: parse::object_name(name)? })
}
