//! Entry point of the `weir` binary. Usage errors print one sentence and exit with code 2; runtime failures
//! exit with code 1.

mod admin_client;
#[cfg(all(feature = "jemalloc", target_os = "linux"))]
mod allocator;
mod args;
mod assemble;
mod certificates;
mod client_kubeconfig;
mod cluster;
mod commands;
mod error;
mod installation;
mod monitor;
mod names;
mod output;
mod output_file;
mod permissions;
mod process;
mod report;
#[cfg(test)]
#[path = "../../daemon/src/text/testing.rs"]
mod saved_text;
mod siblings;
#[cfg(test)]
mod tests;
mod version_check;

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use tokio::runtime::Builder;

const EXAMPLES: &str = "\
Examples:
  # Try weir without a cluster.
  weir dev

  # Put weir in front of the current context's cluster.
  weir serve --mirror pods --write-kubeconfig ~/.kube/weir.kubeconfig
  kubectl --kubeconfig ~/.kube/weir.kubeconfig get pods -A";

/// A sharded watch cache and API proxy in front of kube-apiserver.
#[derive(Debug, Parser)]
#[command(name = "weir", version = env!("WEIR_VERSION"), propagate_version = true)]
#[command(max_term_width = 100, after_help = EXAMPLES)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Serve lists and watches from memory, and pass all other requests through to the apiserver.
    Serve(Box<commands::serve::ServeArguments>),
    /// Run weir in front of a small simulated cluster that keeps changing.
    Dev(Box<commands::dev::DevArguments>),
    /// Show what a running weir saves, its mirrors and shards, and what it passes through.
    Status(commands::status::StatusArguments),
    /// Show a running weir's most expensive clients and their selectors.
    Top(commands::top::TopArguments),
    /// Check an installed chart, or a command line of `weir serve`.
    Doctor(Box<commands::doctor::DoctorArguments>),
    /// Forecast what weir would save, from an apiserver's metrics or its audit log.
    Advise(commands::advise::AdviseArguments),
    /// Route the pods of manifests to weir, as its webhook would.
    Route(commands::route::RouteArguments),
    /// Show the members of a sharded controller's group, and which of them owns an object.
    Group(commands::group::GroupArguments),
    /// Run a shard node, which holds one shard of every mirror for `weir proxy`.
    Shard(Box<commands::shard::ShardArguments>),
    /// Run a proxy, which serves clients from shard nodes.
    Proxy(Box<commands::proxy::ProxyArguments>),
    /// Create a CA and the certificates for mutual TLS between shard nodes and proxies.
    Certs(commands::certs::CertsArguments),
    /// Print the ClusterRoles that weir's own identity needs.
    Rbac(commands::rbac::RbacArguments),
    /// Copy the audit events of another weir from a named pipe to standard output.
    AuditPipe(commands::audit_pipe::AuditPipeArguments),
    /// Load any Kubernetes API endpoint, and measure and check its responses.
    Bench(Box<commands::bench::BenchArguments>),
    /// Print the script that completes commands and flags in a shell.
    Completion(commands::completion::CompletionArguments),
}

fn main() -> ExitCode {
    std::panic::set_hook(Box::new(output::report_panic));
    let command = match Arguments::try_parse() {
        Ok(Arguments { command }) => command,
        Err(error) => return reject(&error),
    };
    // The copy needs no worker threads, of which a large node would give its small container hundreds.
    let mut runtime = match command {
        Command::AuditPipe(_) => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let result = process::block_on(&mut runtime, async move {
        match command {
            Command::Serve(arguments) => commands::serve::serve(*arguments).await,
            Command::Status(arguments) => commands::status::status(&arguments).await,
            Command::Top(arguments) => commands::top::top(&arguments).await,
            Command::Doctor(arguments) => Box::pin(commands::doctor::doctor(*arguments)).await,
            Command::Advise(arguments) => commands::advise::advise(arguments).await,
            Command::Route(arguments) => commands::route::route(arguments).await,
            Command::Group(arguments) => Box::pin(commands::group::group(arguments)).await,
            Command::Shard(arguments) => commands::shard::shard(*arguments).await,
            Command::Proxy(arguments) => commands::proxy::proxy(*arguments).await,
            Command::Certs(arguments) => commands::certs::certs(&arguments),
            Command::Rbac(arguments) => commands::rbac::rbac(arguments).await,
            Command::AuditPipe(arguments) => commands::audit_pipe::audit_pipe(&arguments).await,
            Command::Dev(arguments) => commands::dev::dev(*arguments).await,
            Command::Bench(arguments) => commands::bench::bench(*arguments).await,
            Command::Completion(arguments) => {
                commands::completion::completion(&arguments, Arguments::command())
            }
        }
    });
    output::finish(result.as_ref().err());
    result.map_or_else(|error| error.exit_code(), |()| ExitCode::SUCCESS)
}

/// Prints the help, or else a usage error, in which clap would quote an argument as it is.
fn reject(error: &clap::Error) -> ExitCode {
    if !error.use_stderr() || error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        error.exit();
    }
    error.render().to_string().lines().for_each(output::note);
    ExitCode::from(2)
}
