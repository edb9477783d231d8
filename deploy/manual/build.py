#!/usr/bin/env python3
"""Renders the manual as a site with navigation and search in target/manual, using mdBook.

The navigation comes from the tables in docs/README.md. The build fails if a page under docs/ is missing from them, or
if a link in the site is broken. Other files that a page links to, such as examples, become part of the site.
"""

import html
import os
import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

MDBOOK_VERSION = "0.5.2"
HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
SITE = ROOT / "target/manual"
CONTENTS = "docs/README.md"
IMAGES = (".png", ".svg", ".jpg")

LINK = re.compile(r"\[([^\]]+)\]\(([^)\s]+)\)")
# Code and escaped characters are matched too, so that they are left alone.
MARKUP = re.compile(
    r"^ *```.*?^ *```|\\.|(?P<ticks>`+).+?(?P=ticks)|<(?!https?:|!--)|\]\((?P<target>[^)\s]+)\)", re.DOTALL | re.MULTILINE
)


@dataclass(frozen=True)
class Page:
    title: str
    path: str
    depth: int = 0


def main() -> None:
    entries = [Page("About Weir", "README.md"), Page("Contents", CONTENTS), *navigation()]
    pages = {entry.path for entry in entries if isinstance(entry, Page)}
    written = {path.relative_to(ROOT).as_posix() for path in (ROOT / "docs").rglob("*.md")}
    fail_if([f"{path} is not listed in {CONTENTS}" for path in sorted(written - pages)])
    fail_if([f"{CONTENTS} lists {path}, which does not exist" for path in pages if not (ROOT / path).is_file()])
    with tempfile.TemporaryDirectory() as directory:
        book = Path(directory)
        for name in ("book.toml", "manual.css"):
            shutil.copy(HERE / name, book)
        for page in pages:
            stage_page(page, pages, book / "src")
        (book / "src/SUMMARY.md").write_text(summary(entries), encoding="utf-8")
        render(book)
    fail_if(list(broken_links()))
    print(f"Rendered {len(pages)} pages. Open {SITE / 'index.html'}.")


def fail_if(problems: list[str]) -> None:
    if problems:
        sys.exit("\n".join(f"error: {problem}" for problem in problems))


def navigation() -> Iterator[str | Page]:
    """Yields the headings of the table of contents, and the pages in the first column of its tables."""
    for line in read(CONTENTS).splitlines():
        if line.startswith("##"):
            yield line.lstrip("# ")
        elif line.startswith("| ["):
            for title, target in LINK.findall(line.split("|")[1]):
                path = resolve(CONTENTS, target)
                yield Page(title, path)
                yield from subpages(path)


def subpages(path: str) -> Iterator[Page]:
    """Yields the pages that the README of a directory lists as items that consist of one link."""
    if posixpath.basename(path) == "README.md":
        for title, target in re.findall(rf"^- {LINK.pattern}$", read(path), re.MULTILINE):
            yield Page(title, resolve(path, target), depth=1)


def summary(entries: list[str | Page]) -> str:
    """Returns the navigation in mdBook's notation, without the headings that have no pages of their own."""
    lines = ["# Summary"]
    for entry, following in zip(entries, [*entries[1:], ""], strict=True):
        if isinstance(entry, Page):
            lines.append(f"{'  ' * entry.depth}- [{entry.title}]({staged_name(entry.path)})")
        elif isinstance(following, Page):
            lines.append(f"\n# {entry}\n")
    return "\n".join(lines) + "\n"


def stage_page(page: str, pages: set[str], sources: Path) -> None:
    """Copies a page and the files that it links to into `sources`, and points its links at the copies."""

    def convert(found: re.Match[str]) -> str:
        if found["target"] is None:
            # The pages contain no HTML elements, but they name types such as ARRAY<INT>.
            return "&lt;" if found[0] == "<" else found[0]
        link = urlsplit(found["target"])
        if link.scheme or not link.path:
            return found[0]
        path = resolve(page, link.path)
        if path.startswith("../") or not (ROOT / path).exists():
            fail_if([f"{page} links to {link.path}, which does not exist"])
        staged = staged_name(path) if path in pages else stage_file(path, sources)
        relative = posixpath.relpath(staged, posixpath.dirname(page) or ".")
        return f"]({link._replace(path=relative).geturl()})"

    write(sources / staged_name(page), MARKUP.sub(convert, read(page)).encode())


def stage_file(path: str, sources: Path) -> str:
    """Copies a file, or a directory with a listing, in a form that a browser displays. Returns the path of the copy."""
    if (ROOT / path).is_dir():
        items = []
        for name in sorted(os.listdir(ROOT / path)):
            link = posixpath.relpath(stage_file(f"{path}/{name}", sources), path)
            items.append(f'<li><a href="{html.escape(link)}">{html.escape(name)}</a></li>')
        staged = f"{path}/files.html"
        write(sources / staged, f"<!DOCTYPE html><title>{html.escape(path)}</title><ul>{''.join(items)}</ul>".encode())
    else:
        staged = path if path.endswith(IMAGES) else f"{path}.txt"
        write(sources / staged, (ROOT / path).read_bytes())
    return staged


def staged_name(page: str) -> str:
    return re.sub(r"\bREADME\.md$", "index.md", page)


def resolve(page: str, target: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), target))


def read(path: str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def write(path: Path, contents: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(contents)


def render(book: Path) -> None:
    """Runs mdBook. Its warnings are errors, because they report text that is missing from the site."""
    command = [find_mdbook(), "build", str(book), "--dest-dir", str(SITE)]
    result = subprocess.run(command, env=os.environ | {"MDBOOK_LOG": "warn"}, capture_output=True, text=True, check=False)
    if result.returncode != 0 or result.stderr:
        fail_if([f"mdBook reports:\n{result.stderr}"])


def find_mdbook() -> str:
    """Returns the pinned version of mdBook, which is installed below target/ unless it is on the PATH."""
    prefix = ROOT / f"target/mdbook-{MDBOOK_VERSION}"
    installed = str(prefix / "bin/mdbook")
    for program in filter(None, map(shutil.which, (installed, "mdbook"))):
        if subprocess.check_output([program, "--version"], text=True).split() == ["mdbook", f"v{MDBOOK_VERSION}"]:
            return program
    if not shutil.which("micromamba"):
        fail_if([f"install micromamba, or run `cargo install --locked mdbook@{MDBOOK_VERSION}`"])
    options = ["--yes", "--quiet", "--prefix", str(prefix), "--channel", "conda-forge"]
    subprocess.run(["micromamba", "create", *options, f"mdbook={MDBOOK_VERSION}"], check=True)
    return installed


class Document(HTMLParser):
    """The anchors and the links of an HTML file."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if value and name == "id")
        self.links.update(value for name, value in attrs if value and name in ("href", "src") and tag != "base")


def broken_links() -> Iterator[str]:
    """Checks the rendered site, because mdBook and Git hosts do not derive the same anchor from every heading."""
    documents = {path: Document(path) for path in sorted(SITE.rglob("*.html"))}
    for path, document in documents.items():
        for link in map(urlsplit, sorted(document.links)):
            if link.scheme:
                continue
            target = Path(os.path.normpath(path.parent / unquote(link.path))) if link.path else path
            has_anchor = not link.fragment or (target in documents and unquote(link.fragment) in documents[target].anchors)
            if not (target.is_relative_to(SITE) and target.is_file() and has_anchor):
                yield f"{path.relative_to(SITE)} has a broken link to {link.geturl()}"


if __name__ == "__main__":
    main()
