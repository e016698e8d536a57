//! Tests of the command line's definition: the layout of the help, and that its examples parse.

use clap::{Command, CommandFactory, Parser};

use crate::Arguments;

/// The example lines of a command that run weir, split into words, without a redirection or a pipe.
fn examples(command: &Command) -> Vec<Vec<String>> {
    let text = command.get_after_help().map_or_default(ToString::to_string).replace("\\\n", " ");
    let lines = text.lines().map(str::trim).filter(|line| line.starts_with("weir "));
    let words = |line: &str| -> Vec<String> {
        let own = line.split_whitespace().take_while(|word| !["|", ">", "&", "#"].contains(word));
        own.map(|word| word.trim_matches(['\'', '"']).to_owned()).collect()
    };
    lines.map(words).collect()
}

#[test]
fn every_command_has_examples_that_parse() {
    let weir = Arguments::command();
    weir.clone().debug_assert();
    assert!(!examples(&weir).is_empty());
    for command in weir.get_subcommands() {
        let name = command.get_name();
        assert!(examples(command).iter().any(|words| words[1] == name), "weir {name} has no example");
    }
    for words in weir.get_subcommands().chain([&weir]).flat_map(examples) {
        if let Err(error) = Arguments::try_parse_from(&words) {
            panic!("{}: {error}", words.join(" "));
        }
    }
}

#[test]
fn only_the_common_flags_of_serve_have_no_heading() {
    let weir = Arguments::command();
    let flags = weir.find_subcommand("serve").unwrap().get_arguments();
    let mut first: Vec<&str> = flags
        .filter(|flag| flag.get_help_heading().is_none() && !flag.is_hide_set())
        .filter_map(clap::Arg::get_long)
        .collect();
    first.sort_unstable();
    assert_eq!(first, ["admin", "context", "kubeconfig", "listen", "mirror", "write-kubeconfig"]);
}
