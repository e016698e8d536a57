//! `weir route`: applies the webhook's change to manifests, for clusters that do not allow webhooks.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use weir_daemon::Lifecycle;
use weir_routing::install::{self, DEFAULT_CLUSTER_DOMAIN, Install, InstallError, ServiceName, Settings};
use weir_routing::manifests::{self, Document};
use weir_routing::mutation::{self, Context, Outcome};
use weir_routing::{LABEL, Mode, client, refresh};
use weir_upstream::{Connection, Origin, Upstream, UpstreamOptions};

use crate::args::parse;
use crate::error::CliError;
use crate::output;

/// The limit of one input, which may be an endless pipe.
const MAX_INPUT_BYTES: u64 = 64 << 20;

const EXAMPLES: &str = "\
Examples:
  # Route the workloads whose pod template or namespace has the label weir.dev/route.
  weir route -f shop.yaml | kubectl apply -f -

  # Route all workloads of a chart, in a cluster without weir's webhook.
  helm template ./shop | weir route -f - --mode preferred --service weir/weir --ca-file ca.crt";

/// Arguments of `weir route`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct RouteArguments {
    /// File with manifests in YAML or JSON, or - for standard input; repeat for each. All are printed, with their
    /// pod templates routed.
    #[arg(short, long, value_name = "FILE", required = true)]
    filename: Vec<PathBuf>,
    /// Treat every namespace as if its label weir.dev/route had this value: preferred or required. A pod
    /// template's own label wins.
    #[arg(long, hide_possible_values = true)]
    mode: Option<Mode>,
    /// Namespace of the objects that name none. Defaults to that of the kubeconfig's context.
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// weir's Service. Defaults to that of weir's MutatingWebhookConfiguration.
    #[arg(long, value_name = "NAMESPACE/NAME")]
    service: Option<ServiceName>,
    /// PEM file with weir's CA. Defaults to that of weir's MutatingWebhookConfiguration.
    #[arg(long, value_name = "FILE", requires = "service")]
    ca_file: Option<PathBuf>,
    /// DNS domain of the cluster.
    #[arg(long, value_name = "DOMAIN", default_value = DEFAULT_CLUSTER_DOMAIN)]
    #[arg(value_parser = install::cluster_domain)]
    cluster_domain: String,
    /// Do not check that the apiserver's certificate has the name kubernetes.default.svc. Use it if the
    /// kubeconfig's server is a gateway with a certificate of its own.
    #[arg(long)]
    skip_name_check: bool,
    /// Kubeconfig of the cluster in which weir runs. Defaults to $KUBECONFIG or ~/.kube/config.
    #[arg(long, value_name = "FILE", value_parser = parse::path_or_empty())]
    kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use instead of the current one.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
}

/// Prints the manifests. It prints nothing if it fails, so that a pipe applies all of them or none.
pub(crate) async fn route(arguments: RouteArguments) -> Result<(), CliError> {
    let mut documents = Vec::new();
    for path in &arguments.filename {
        let read = read(path).map_err(|error| CliError::usage(&format!("-f {}", path.display()), error));
        documents.extend(read?);
    }
    if documents.iter_mut().any(|document| !document.workloads().is_empty()) {
        Box::pin(route_documents(&arguments, &mut documents)).await?;
    }
    output::print_documents(&manifests::print(&documents)).map(drop)
}

fn read(path: &Path) -> anyhow::Result<Vec<Document>> {
    let input: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path)?)
    };
    let mut bytes = Vec::new();
    input.take(MAX_INPUT_BYTES + 1).read_to_end(&mut bytes)?;
    anyhow::ensure!(
        bytes.len() as u64 <= MAX_INPUT_BYTES,
        "it is larger than {}",
        output::bytes(MAX_INPUT_BYTES)
    );
    Ok(manifests::parse(&bytes)?)
}

async fn route_documents(arguments: &RouteArguments, documents: &mut [Document]) -> Result<(), CliError> {
    let origin =
        Origin::Kubeconfig { path: arguments.kubeconfig.clone(), context: arguments.context.clone() };
    let lifecycle = Lifecycle::new();
    let upstream = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await;
    let upstream = upstream.map_err(|error| CliError::usage("--kubeconfig", error))?;
    let connection = client::connect(&upstream).await;
    let connection = connection.map_err(|error| CliError::failed("connect to the cluster", error))?;
    let install = load_install(arguments, &upstream, &connection).await?;
    let default_namespace = arguments.namespace.as_deref().or(upstream.namespace()).unwrap_or("default");
    // A Namespace without the label does not remove the cluster's when it is applied.
    let labelled = documents.iter().flat_map(Document::namespaces);
    let mut modes: BTreeMap<String, Option<Mode>> =
        labelled.filter_map(|(name, label)| Some((name.to_owned(), Mode::parse(label?)))).collect();
    for workload in documents.iter_mut().flat_map(Document::workloads) {
        let namespace = workload.namespace.as_deref().unwrap_or(default_namespace);
        let has_own_label = !workload.template["metadata"]["labels"][LABEL].is_null();
        if arguments.mode.is_none() && !has_own_label && !modes.contains_key(namespace) {
            modes.insert(namespace.to_owned(), namespace_mode(&connection, namespace).await?);
        }
        let namespace_mode = arguments.mode.or(modes.get(namespace).copied().flatten());
        let context = Context {
            install: Ok(&install),
            has_fallback: true,
            namespace,
            namespace_mode,
            is_manifest: true,
        };
        report(&workload.name, &mutation::route(workload.template, &context));
    }
    Ok(())
}

async fn load_install(
    arguments: &RouteArguments,
    upstream: &Upstream,
    connection: &Connection,
) -> Result<Install, CliError> {
    let cluster_domain = arguments.cluster_domain.clone();
    let settings = match (arguments.service.clone(), &arguments.ca_file) {
        (Some(service), Some(path)) => {
            let ca = refresh::read_ca(path).await.map_err(|error| CliError::usage("--ca-file", error))?;
            Settings { service, ca, cluster_domain }
        }
        (service, _) => Settings { cluster_domain, ..find_settings(connection, service.as_ref()).await? },
    };
    if !arguments.skip_name_check {
        install::check_apiserver_name(upstream).await.map_err(|error| match error {
            InstallError::Name(_) => CliError::Usage(format!(
                "{error}; if that is a gateway in front of it, add --skip-name-check"
            )),
            _ => CliError::failed("check the apiserver's certificate (--skip-name-check does not)", error),
        })?;
    }
    let install = Install::load(connection, settings).await;
    install.map_err(|error| CliError::failed("read weir's Services and the cluster's CA", error))
}

async fn find_settings(connection: &Connection, service: Option<&ServiceName>) -> Result<Settings, CliError> {
    let operation = "find weir's webhook (with --service and --ca-file none is needed)";
    let mut found = Settings::find(connection).await.map_err(|error| CliError::failed(operation, error))?;
    found.retain(|settings| service.is_none_or(|service| *service == settings.service));
    let services: Vec<String> = found.iter().map(|settings| settings.service.to_string()).collect();
    match found.pop() {
        Some(settings) if found.is_empty() => Ok(settings),
        Some(_) => Err(CliError::Usage(format!("--service: choose one of {}", services.join(", ")))),
        None => Err(CliError::Usage(
            "found no webhook of weir in the cluster; install the chart, or give --service and --ca-file"
                .to_owned(),
        )),
    }
}

/// The mode of a namespace in the cluster; `None` also if it does not exist yet.
async fn namespace_mode(connection: &Connection, name: &str) -> Result<Option<Mode>, CliError> {
    if !install::is_label(name) {
        return Err(CliError::Usage(format!("{name:?} is not the name of a namespace")));
    }
    match client::get(connection, &format!("/api/v1/namespaces/{name}")).await {
        Ok(namespace) => Ok(namespace["metadata"]["labels"][LABEL].as_str().and_then(Mode::parse)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(CliError::failed("read the label of a namespace (--mode replaces it)", error)),
    }
}

fn report(name: &str, outcome: &Outcome) {
    let text = match outcome {
        Outcome::Routed(mode) => format!("routed, {}", mode.as_str()),
        Outcome::LeftAlone(reason) => format!("not routed: {reason}"),
        Outcome::Off => format!("not routed: its label {LABEL} is off"),
        Outcome::Unlabelled => {
            format!("unchanged: give its pod template or its namespace the label {LABEL}, or use --mode")
        }
        Outcome::NotUnderstood => {
            "unchanged: a field has an unexpected type; in YAML, \"off\" needs its quotes".to_owned()
        }
    };
    output::note(&format!("{name}: {text}"));
}
