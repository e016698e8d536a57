//! Generates `docs/reference/flags.md` from the output of `--help`.

use super::{anchor, cell, check_generated};
use crate::dev::LIMIT;

#[test]
fn the_flag_reference_matches_the_help() {
    let mut reference = FlagReference::default();
    reference.add_subcommands("weir", &read_help("weir"));
    let FlagReference { index, sections, .. } = reference;
    check_generated(
        "flags.md",
        &format!("\n## Commands\n\n| Command | Description |\n|---|---|\n{index}{sections}"),
    );
}

/// A subcommand, a flag or a positional argument in the output of `--help`.
#[derive(Clone, PartialEq)]
struct Entry {
    /// The heading above the entry, such as `Options`.
    heading: String,
    name: String,
    description: String,
}

impl Entry {
    fn is_subcommand(&self) -> bool {
        !self.name.starts_with(['-', '<', '['])
    }

    /// Whether the entry is under a heading of weir's, and not under one of clap's two defaults.
    fn is_in_named_group(&self) -> bool {
        !["Options", "Arguments"].contains(&self.heading.as_str())
    }

    /// The flag without its short form and its value, such as `--output`.
    fn long_name(&self) -> &str {
        self.name.split([' ', '[']).find(|word| word.starts_with("--")).unwrap_or(&self.name)
    }
}

/// A flag that later commands link to, because the page already describes it.
struct Described {
    flag: Entry,
    /// A Markdown link to the flag's table.
    link: String,
}

/// The generated part of `flags.md`. Each command has a row in the index, and a section.
///
/// A section links to a flag if an earlier section has it with the same heading and description. So a flag
/// whose meaning or default differs between two commands is described for both.
#[derive(Default)]
struct FlagReference {
    index: String,
    sections: String,
    described: Vec<Described>,
}

impl FlagReference {
    /// Adds the subcommands in the help of `parent`, recursively.
    fn add_subcommands(&mut self, parent: &str, parent_help: &[Entry]) {
        let mut subcommands: Vec<_> = parent_help.iter().filter(|entry| entry.is_subcommand()).collect();
        // The doctor takes the flags of other commands, so it comes last and links to their tables.
        subcommands.sort_by_key(|subcommand| subcommand.name == "doctor");
        for subcommand in subcommands {
            let command = format!("{parent} {}", subcommand.name);
            let description = cell(&subcommand.description);
            self.index += &format!("| [`{command}`](#{}) | {description} |\n", anchor(&command));
            let help = read_help(&command);
            // A global flag is repeated in the help of every subcommand.
            let flags: Vec<&Entry> =
                help.iter().filter(|entry| !entry.is_subcommand() && !parent_help.contains(entry)).collect();
            self.add_section(&command, &flags);
            self.add_subcommands(&command, &help);
        }
    }

    /// Adds the command's own options, its links to shared flags, and then its own named groups.
    fn add_section(&mut self, command: &str, flags: &[&Entry]) {
        let mut options = Vec::new();
        let mut shared = Vec::new();
        let mut grouped = Vec::new();
        let find = |flag: &Entry| self.described.iter().find(|described| described.flag == *flag);
        // A table of links is no shorter than the description of a single flag.
        let has_links = flags.iter().filter_map(|flag| find(flag)).count() > 1;
        for &flag in flags {
            match find(flag).filter(|_| has_links) {
                Some(described) => shared.push(described),
                None if flag.is_in_named_group() => grouped.push(flag),
                None => options.push(flag),
            }
        }
        let links = shared_table(&shared);
        self.sections += &format!("\n## `{command}`\n");
        self.add_tables(command, &options);
        self.sections += &links;
        self.add_tables(command, &grouped);
    }

    /// Adds one table for each heading of the help.
    fn add_tables(&mut self, command: &str, flags: &[&Entry]) {
        for group in flags.chunk_by(|a, b| a.heading == b.heading) {
            let heading = &group[0].heading;
            if group[0].is_in_named_group() {
                self.sections +=
                    &format!("\n### `{command}`: {heading}\n\n| Flag | Description |\n|---|---|\n");
                self.share(group, &format!("[{heading}](#{})", anchor(&format!("{command} {heading}"))));
            } else {
                self.sections += &format!("\n| {heading} | Description |\n|---|---|\n");
                // The other commands have few options, which are easier to read in place.
                if command == "weir serve" {
                    self.share(group, &format!("[{heading} of `{command}`](#{})", anchor(command)));
                }
            }
            for flag in group {
                self.sections += &format!("| `{}` | {} |\n", cell(&flag.name), cell(&flag.description));
            }
        }
    }

    fn share(&mut self, flags: &[&Entry], link: &str) {
        self.described
            .extend(flags.iter().map(|&flag| Described { flag: flag.clone(), link: link.to_owned() }));
    }
}

/// A table with one row for each group that describes some of these flags. It is empty without flags.
fn shared_table(shared: &[&Described]) -> String {
    if shared.is_empty() {
        return String::new();
    }
    let mut table = "\n| Shared group | Flags that this command takes |\n|---|---|\n".to_owned();
    for group in shared.chunk_by(|a, b| a.link == b.link) {
        let names: Vec<_> =
            group.iter().map(|described| format!("`{}`", described.flag.long_name())).collect();
        table += &format!("| {} | {} |\n", group[0].link, names.join(", "));
    }
    table
}

/// The help of a command such as `weir bench run`, without the entries that clap adds.
fn read_help(command: &str) -> Vec<Entry> {
    let mut weir = assert_cmd::Command::cargo_bin("weir").unwrap();
    weir.args(command.split(' ').skip(1)).arg("--help").env("COLUMNS", "100").timeout(LIMIT);
    let help = String::from_utf8(weir.assert().success().get_output().stdout.clone()).unwrap();
    let mut entries = parse_help(&help);
    entries.retain(|entry| {
        entry.name != "help" && !entry.name.ends_with("--help") && !entry.name.ends_with("--version")
    });
    entries
}

/// clap indents a name by 2 or 6 columns, and the further lines of its description by more.
fn parse_help(help: &str) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut heading = "";
    for line in help.lines().take_while(|line| *line != "Examples:").filter(|line| !line.is_empty()) {
        let text = line.trim();
        if !line.starts_with(' ') {
            heading = text.trim_end_matches(':');
        } else if line.len() - line.trim_start().len() <= 6 {
            let (name, description) = text.split_once("  ").unwrap_or((text, ""));
            entries.push(Entry {
                heading: heading.to_owned(),
                name: name.to_owned(),
                description: description.trim().to_owned(),
            });
        } else if let Some(entry) = entries.last_mut() {
            entry.description = format!("{} {text}", entry.description).trim().to_owned();
        }
    }
    entries
}
