//! `weir completion`: prints the script that completes commands and flags in a shell.

use clap::{Args, Command};
use clap_complete::Shell;

use crate::error::CliError;
use crate::output;

const EXAMPLES: &str = "\
Examples:
  # Enable completion in the current bash.
  eval \"$(weir completion bash)\"

  # Install it for zsh, or for fish.
  weir completion zsh > \"${fpath[1]}/_weir\"
  weir completion fish > ~/.config/fish/completions/weir.fish";

/// Arguments of `weir completion`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CompletionArguments {
    /// Shell to print the script for.
    shell: Shell,
}

/// Prints the script for `weir`, the top-level command.
pub(crate) fn completion(arguments: &CompletionArguments, mut weir: Command) -> Result<(), CliError> {
    // The generator panics if its writer fails, so it gets a buffer.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut weir, "weir", &mut script);
    output::print(&String::from_utf8_lossy(&script)).map(drop)
}
