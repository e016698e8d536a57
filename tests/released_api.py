#!/usr/bin/env python3
"""Compares the public Rust API of the working tree with that of the released commits.

It fails if a released path, signature, field, variant or trait implementation is gone or has changed, or if
anything but a trait implementation, a `#[doc(hidden)]` method or one of ADDITIONS is new outside the `internal` modules.
A hidden method counts only if it is deprecated, as the methods are that were once offered.
Both sides are listed from the JSON of the same rustdoc. Arguments replace the list of released commits.
"""

import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path

# The last release suffices, because it has passed this check against the one before it.
RELEASES = ["59ee2c59"]
# The public items that were added on purpose since the last release.
ADDITIONS = []
ROOT = Path(__file__).resolve().parent.parent
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone"}


def wrap_rustc(output, rustc, *args):
    """Runs as cargo's wrapper, and documents each library before rustc checks it.

    `cargo doc` would not reuse the dependencies that clippy has checked: it resolves other features, and
    RUSTC_BOOTSTRAP in cargo's environment reruns build scripts.
    """
    pairs = list(zip(args, args[1:]))
    if ("--crate-type", "lib") in pairs:
        command = ["rustdoc", "-Zunstable-options", "--output-format=json", "--crate-type=lib", "-o", output]
        command += ["--document-private-items", "--document-hidden-items", "--cap-lints=allow"]
        command += [arg for arg in args if arg.endswith(".rs") or arg.startswith("--edition=")]
        command += [arg for pair in pairs if pair[0] in ("--crate-name", "--extern", "--cfg", "-L") for arg in pair]
        subprocess.run(command, env=os.environ | {"RUSTC_BOOTSTRAP": "1"}, close_fds=False, check=True)
    os.execvp(rustc, [rustc, *args])


def document(commit):
    """Returns the API of a commit, or of the working tree for None."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
    output = target / "released-api" / (commit or hashlib.sha256(bytes(ROOT)).hexdigest()[:16])
    source = output / "source" if commit else ROOT
    output.mkdir(parents=True, exist_ok=True)
    # A released commit is documented once for each version of rustdoc.
    stamp = output / "rustdoc"
    rustdoc = subprocess.check_output(["rustdoc", "--version"], text=True)
    if not (commit and stamp.exists() and stamp.read_text() == rustdoc):
        run_rustdoc(commit, source, target, output)
        stamp.write_text(rustdoc)
    return Api([json.loads(path.read_text()) for path in output.glob("*.json")])


def run_rustdoc(commit: "str | None", source: Path, target: Path, output: Path) -> None:
    """Writes the JSON of each library in `source` to `output`. A commit is unpacked there first."""
    if commit:
        if subprocess.run(["git", "-C", ROOT, "cat-file", "-e", commit], check=False).returncode:
            subprocess.run(["git", "-C", ROOT, "fetch", "--unshallow"], check=True)
        archive = subprocess.check_output(["git", "-C", ROOT, "archive", commit])
        source.mkdir(exist_ok=True)
        subprocess.run(["tar", "-xC", source], input=archive, check=True)
    # The wrapper's path is part of every artifact's name, which keeps the sources apart in one target directory.
    wrapper = output / "wrapper"
    wrapper.unlink(missing_ok=True)
    wrapper.symlink_to(Path(__file__).resolve())
    env = os.environ | {"CARGO_TARGET_DIR": str(target), "RUSTC_WORKSPACE_WRAPPER": str(wrapper)}
    # With the examples, dependencies have the same features as in the tests.
    subprocess.run(["cargo", "check", "--quiet", "--workspace", "--lib", "--examples"], cwd=source, env=env, check=True)


class Item:
    """An item of rustdoc's index, with the crate in which its ids are valid."""

    def __init__(self, crate, raw):
        self.crate = crate
        self.name = raw["name"]
        self.is_public = raw["visibility"] == "public"
        # A hidden item that is deprecated was offered once.
        self.is_internal = "doc(hidden)" in str(raw["attrs"]) and not raw["deprecation"]
        self.is_exhaustive = "non_exhaustive" not in str(raw["attrs"])
        [(self.kind, self.inner)] = raw["inner"].items()

    def children(self, ids):
        return [self.crate["index"][str(id)] for id in ids]

    def fields(self):
        """The form of a struct or a variant, and its fields."""
        shape = self.inner["kind"]
        if isinstance(shape, str):
            return "unit", []
        if "tuple" in shape:
            return "tuple", self.children(shape["tuple"])
        return "named", self.children(next(iter(shape.values()))["fields"])

    def survives_aliasing(self):
        """Whether a type alias can stand for it. Imports of variants and calls of constructors need the type."""
        if self.kind != "struct":
            return self.kind == "type_alias"
        form, fields = self.fields()
        return form == "named" or not all(field.is_public for field in fields)


class Api:
    """The items of a workspace by their public paths."""

    def __init__(self, crates):
        self.definitions = {}
        self.paths = {}
        for crate in crates:
            crate["index"] = {id: Item(crate, raw) for id, raw in crate["index"].items()}
            for id, summary in crate["paths"].items():
                if summary["crate_id"] == 0 and id in crate["index"]:
                    self.definitions[summary["kind"], *summary["path"]] = crate["index"][id]
        for crate in crates:
            root = crate["index"][str(crate["root"])]
            self.walk(root.name, root)

    def resolve(self, crate, id):
        """The workspace's item behind an id and behind aliases that only rename it, or a foreign item's path."""
        summary = crate["paths"].get(str(id))
        if summary is None:
            return crate["index"].get(str(id), "private type")
        item = self.definitions.get((summary["kind"], *summary["path"]))
        if item is None:
            return "::".join(summary["path"])
        path = item.kind == "type_alias" and item.inner["type"].get("resolved_path")
        if path:
            target = self.resolve(item.crate, path["id"])
            arguments = path["args"]["angle_bracketed"]["args"] if path["args"] else []
            is_generic = all("lifetime" in argument or "generic" in argument.get("type", ()) for argument in arguments)
            if is_generic and isinstance(target, Item) and target.survives_aliasing():
                return target
        return item

    def exports(self, module):
        """A module's public names, each with whether it is a function's, which a module may share."""
        named = {}
        from_globs = {}
        for id, child in zip(module.inner["items"], module.children(module.inner["items"])):
            if not child.is_public:
                continue
            name, id = (child.inner["name"], child.inner["id"]) if child.kind == "use" else (child.name, id)
            item = self.resolve(module.crate, id)
            if child.kind == "use" and child.inner["is_glob"]:
                from_globs |= self.exports(item)
            # An exported macro lies at the crate's root even if it is meant for `internal`.
            elif name != "internal" and not name.startswith("__"):
                named[name, isinstance(item, Item) and item.kind == "function"] = item
        return from_globs | named

    def walk(self, prefix, module):
        for (name, is_function), item in self.exports(module).items():
            path = f"{prefix}::{name}{'()' if is_function else ''}"
            self.paths[path] = item
            if isinstance(item, Item) and item.kind == "module":
                self.walk(path, item)


class Listing:
    """An API as lines. A type is named by a path that the other API has too, so that renaming changes no line."""

    def __init__(self, api, other):
        self.api = api
        self.names = {}
        for path in sorted(api.paths, key=lambda path: (path not in other.paths, len(path), path)):
            self.names.setdefault(api.paths[path], path)
        self.lines = {line for path, item in api.paths.items() for line in self.describe(path, item)}

    def describe(self, path, item):
        if isinstance(item, str):
            yield f"use {path} = {item}"
        elif item.kind in ("struct", "enum", "trait", "type_alias") and self.names.get(item, path) != path:
            yield f"use {path} = {self.names[item]}"
        else:
            yield f"{item.kind} {path} {self.signature(item)}"
            for member in self.members(item):
                # A method without a default would break the trait's implementors, hidden or not.
                if not (member.kind == "function" and member.is_internal and member.inner["has_body"]):
                    yield from self.describe(f"{path}::{member.name}", member)
            for block in item.children(item.inner.get("impls", [])):
                yield from self.describe_impl(path, block)

    def members(self, item):
        if item.kind in ("struct", "variant"):
            return [field for field in item.fields()[1] if field.is_public or item.kind == "variant"]
        return item.children(item.inner["items"] if item.kind == "trait" else item.inner.get("variants", []))

    def describe_impl(self, path, block):
        inner = block.inner
        members = block.children(inner["items"]) if not inner["blanket_impl"] else []
        if not inner["trait"]:
            bounds = self.show(block.crate, inner["generics"])
            for member in filter(lambda member: member.is_public and not member.is_internal, members):
                yield f"{member.kind} {path}::{member.name} {self.signature(member)} {bounds}"
        elif not (inner["blanket_impl"] or inner["is_negative"] or inner["trait"]["path"] in UNSTABLE_TRAITS):
            trait, subject = (self.show(block.crate, inner[key]) for key in ("trait", "for"))
            types = sorted(self.signature(member) for member in members if member.kind == "assoc_type")
            if "private " not in trait + subject:
                yield f"impl {trait} for {subject} {' '.join(types)}"

    def signature(self, item):
        if item.kind == "struct_field":
            return self.show(item.crate, item.inner)
        keys = ("generics", "bounds", "type", "is_dyn_compatible")
        parts = {key: item.inner[key] for key in keys if key in item.inner}
        parts["non_exhaustive"] = not item.is_exhaustive
        if item.kind == "function":
            signature = item.inner["sig"]
            parts |= item.inner["header"] | {"abi": None, "required": not item.inner["has_body"]}
            parts["inputs"] = [{"self": type} if name == "self" else type for name, type in signature["inputs"]]
            parts["output"] = signature["output"]
        elif item.kind in ("struct", "variant") and item.is_exhaustive:
            form, fields = item.fields()
            if len(fields) == len(self.members(item)):
                parts["literal"] = f"{form} with {len(fields)} fields"
        elif item.kind == "enum" and item.is_exhaustive:
            parts["variants"] = len(item.inner["variants"])
        return self.show(item.crate, parts)

    def show(self, crate, node):
        """Prints any part of rustdoc's JSON, with names for ids and without empty values."""
        if isinstance(node, list):
            return ", ".join(filter(None, (self.show(crate, part) for part in node)))
        if not isinstance(node, dict):
            return str(node or "")
        if "id" in node:
            item = self.api.resolve(crate, node["id"])
            name = item if isinstance(item, str) else self.names.get(item, f"private {item.name}")
            arguments = self.show(crate, node["args"])
            return f"{name}<{arguments}>" if arguments else name
        # The parameter that `impl Trait` implies is named by its source text. The argument repeats its bounds.
        if "kind" in node and node["name"].startswith("impl "):
            return ""
        parts = []
        for key, value in node.items():
            if text := self.show(crate, value):
                is_plain = key in ("resolved_path", "angle_bracketed", "args", "type", "primitive", "generic")
                parts.append(key if value is True else text if is_plain else f"{key}({text})")
        return " ".join(parts)


def main(releases):
    current = document(None)
    problems = []
    for commit in releases:
        released = document(commit)
        before = Listing(released, current).lines
        after = Listing(current, released).lines
        assert before, f"rustdoc listed nothing for {commit}"
        print(f"{commit}: {len(before)} signatures")
        problems += [f"gone since {commit}: {line}" for line in sorted(before - after)]
    added = [line for line in sorted(after - before) if not line.startswith("impl ")]
    problems += [f"new outside `internal`: {line}" for line in added if line.split()[1] not in ADDITIONS]
    if problems:
        sys.exit("\n".join([*problems, 'See "Compatibility" in CONTRIBUTING.md.']))


if __name__ == "__main__":
    if Path(sys.argv[0]).name == "wrapper":
        wrap_rustc(Path(sys.argv[0]).parent, *sys.argv[1:])
    main(sys.argv[1:] or RELEASES)
