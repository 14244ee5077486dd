"""Checks that a built book has every page and a search index, and that its links and anchors resolve.

Usage: check_book.py SOURCE_DIRECTORY BOOK_DIRECTORY
"""

import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    """The anchors and links of an HTML file."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if name == "id" and value)
        self.links.extend(value for name, value in attrs if name in ("href", "src") and value and tag != "base")


def problems(source: Path, book: Path) -> Iterator[str]:
    for path in sorted(source.rglob("*.md")):
        name = path.relative_to(source)
        if name != Path("SUMMARY.md") and not (book / name).with_suffix(".html").exists():
            yield f"{path} is missing from SUMMARY.md"
    if not any(book.glob("searchindex*.js")):
        yield "the book has no search index"
    pages = {path: Page(path) for path in sorted(book.rglob("*.html"))}
    for path, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            if not (target.is_relative_to(book) and target.is_file()):
                yield f"{path.relative_to(book)}: the link {link} is broken"
            elif url.fragment and target in pages and unquote(url.fragment) not in pages[target].anchors:
                yield f"{path.relative_to(book)}: the anchor of {link} does not exist"


if __name__ == "__main__":
    sys.exit("\n".join(problems(Path(sys.argv[1]), Path(sys.argv[2]).resolve())) or None)
