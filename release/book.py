#!/usr/bin/env python3
"""Builds the manual with mdBook, and fails if a link in it is broken: release/book.py CHECKOUT DIRECTORY

The book has README.md, the pages that docs/README.md lists, and every other file that these reach by links. So it needs neither
the checkout nor a server. Each file keeps its path, since weir's messages name pages by their paths.
"""

import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

HERE = Path(__file__).resolve().parent
# mdBook copies the first page to index.html, where its links work only if it lies at the root.
FRONT_PAGE = "README.md"
INDEX = "docs/README.md"
IMAGES = (".png", ".svg", ".jpg")
# The path of a link: inline, in the definition of a reference, or in HTML. `broken_links` notices any form that this misses.
LINK = re.compile(r'(\]\(|^\[[^]]+\]: +|\b(?:href|src|srcset)=")([^\s"#)]+)', re.MULTILINE)


def resolve(page: str, link: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), link))


class Sources:
    """The input of mdBook: a copy of the linked files of a checkout."""

    def __init__(self, checkout: Path, directory: Path) -> None:
        self.checkout = checkout
        self.directory = directory
        self.titles: dict[str, str] = {}

    def write(self, name: str, content: bytes) -> None:
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)

    def add_page(self, page: str) -> None:
        if page in self.titles:
            return
        text = (self.checkout / page).read_text(encoding="utf-8")
        heading = re.search(r"^# (.+)", text, re.MULTILINE)
        self.titles[page] = heading[1] if heading else page
        self.write(page, LINK.sub(lambda link: link[1] + self.follow(page, link[2]), text).encode())

    def follow(self, page: str, link: str) -> str:
        """Adds the target of a link, and returns the link as the book needs it."""
        name = resolve(page, link)
        source = self.checkout / name
        if name.startswith(("/", "../")) or not source.exists():
            return link
        if source.is_dir():
            if (source / "README.md").exists():
                return self.follow(page, posixpath.join(link, "README.md"))
            self.write(f"{name}/index.txt", "".join(sorted(f"{entry.name}\n" for entry in source.iterdir())).encode())
            return posixpath.join(link, "index.txt")
        if name.endswith(".md"):
            self.add_page(name)
            return link
        # A browser shows a text file, but would download one that ends in .yaml or .rs.
        suffix = "" if name.endswith((*IMAGES, ".txt")) else ".txt"
        self.write(name + suffix, source.read_bytes())
        return link + suffix

    def write_summary(self) -> None:
        """Makes a part of each `##` heading of the index. A page belongs to the first part that links it."""
        unlisted = self.titles.keys() - {FRONT_PAGE, INDEX}

        def take(text: str) -> list[str]:
            linked = dict.fromkeys(resolve(INDEX, link) for _, link in LINK.findall(text))
            pages = [page for page in linked if page in unlisted]
            unlisted.difference_update(pages)
            return pages

        index = (self.checkout / INDEX).read_text(encoding="utf-8")
        introduction, *sections = re.split(r"^## ", index, flags=re.MULTILINE)
        parts = {section.partition("\n")[0]: take(section) for section in sections}
        first_pages = [FRONT_PAGE, INDEX, *take(introduction)]
        manual = {page.relative_to(self.checkout).as_posix() for page in self.checkout.glob("docs/**/*.md")}
        if missing := manual.difference(first_pages, *parts.values()):
            sys.exit(f"book.py: {INDEX} does not link {', '.join(sorted(missing))}")
        parts["From the repository"] = sorted(unlisted)

        lines = [f"[{self.titles[page]}]({page})" for page in first_pages]
        for part, pages in parts.items():
            if pages:
                lines += ["", f"# {part}", "", *(f"- [{self.titles[page]}]({page})" for page in pages)]
        self.write("SUMMARY.md", "\n".join(lines).encode())


class Page(HTMLParser):
    """The anchors and the links of a built page."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = {""}
        self.links: list[str] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if value and name == "id")
        if tag != "base":
            self.links += [value for name, value in attrs if value and name in ("href", "src", "srcset")]


def broken_links(book: Path) -> list[str]:
    """The links that lead to no file or anchor of the book. Those to other sites are not tried."""
    pages = {path.relative_to(book).as_posix(): Page(path) for path in sorted(book.rglob("*.html"))}
    broken = []
    for name, page in pages.items():
        for link in dict.fromkeys(page.links):
            url = urlsplit(link)
            if url.scheme:
                continue
            target = resolve(name, unquote(url.path)) if url.path else name
            if target.startswith(("/", "../")) or not (book / target).is_file():
                broken.append(f"{name}: no such file: {link}")
            elif url.fragment and (target not in pages or unquote(url.fragment) not in pages[target].anchors):
                broken.append(f"{name}: no such anchor: {link}")
    return broken


def build(checkout: Path, work: Path) -> Path:
    sources = Sources(checkout, work / "src")
    sources.add_page(FRONT_PAGE)
    sources.add_page(INDEX)
    sources.write_summary()
    shutil.copy(HERE / "book.toml", work)
    tools = subprocess.run([HERE / "mdbook.sh"], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
    subprocess.run([Path(tools, "mdbook"), "build", work], check=True)
    return work / "book"


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit("usage: release/book.py CHECKOUT DIRECTORY")
    checkout, out = map(Path, sys.argv[1:])
    if out.exists():
        sys.exit(f"book.py: {out} exists; remove it first")
    with tempfile.TemporaryDirectory() as work:
        try:
            book = build(checkout, Path(work))
        except subprocess.CalledProcessError as error:
            sys.exit(f"book.py: {Path(error.cmd[0]).name} has failed")
        if broken := broken_links(book):
            sys.exit("\n".join(["book.py: the manual has broken links:", *broken]))
        shutil.copytree(book, out)
    print(f"The manual is {out / 'index.html'}.")


if __name__ == "__main__":
    main()
