"""An mdBook preprocessor that fits pages written for the repository into a book.

The README becomes the first chapter. A link to any other file outside `docs` points below the URL in the variable
SOURCE_URL. Without that variable, it becomes text that names the file. A link to an example that is a paragraph of
its own is followed by the source of that example.
"""

import json
import os
import posixpath
import re
import sys
from pathlib import Path
from typing import Any

INDEX = "index.md"
# The first two alternatives consume code, which cannot contain links.
LINK = re.compile(r"```.*?```|`[^`]*`|\[((?:`[^`]*`|[^\[\]`])*)\]\(([^)\s]+)\)", re.DOTALL)
EXAMPLE = re.compile(r"(?<=\n\n)\[[^\]\n]*\]\(([./]*flux/examples/[\w/]+\.(\w+))\)(?=\n\n|\n?\Z)")


def include_examples(text: str, chapter: str) -> str:
    def replace(found: re.Match[str]) -> str:
        source = (Path(__file__).parent / chapter).parent / found[1]
        return f"{found[0]}\n\n```{found[2]}\n{source.read_text(encoding='utf-8')}```"

    return EXAMPLE.sub(replace, text)


def rewrite(text: str, source: str, chapter: str) -> str:
    """Returns `text` with links for `chapter` of the book. `source` is its file, from the root of the repository."""

    def replace(found: re.Match[str]) -> str:
        label, target = found.groups()
        if target is None or "://" in target or target.startswith("#"):
            return found[0]
        file, mark, anchor = target.partition("#")
        path = posixpath.normpath(posixpath.join(posixpath.dirname(source), file))
        if path == "docs/SUMMARY.md":
            return f"{label} in the sidebar"
        if path == "README.md" or path.startswith("docs/"):
            page = INDEX if path == "README.md" else path.removeprefix("docs/")
            return f"[{label}]({posixpath.relpath(page, posixpath.dirname(chapter) or '.')}{mark}{anchor})"
        if base := os.environ.get("SOURCE_URL"):
            return f"[{label}]({base.rstrip('/')}/{path}{mark}{anchor})"
        return f"`{path}`" if path.endswith(label.strip("`")) else f"{label} (`{path}`)"

    return LINK.sub(replace, text)


def visit(items: list[Any]) -> None:
    for item in items:
        if "Chapter" in item:
            chapter = item["Chapter"]
            content = include_examples(chapter["content"], chapter["path"])
            chapter["content"] = rewrite(content, f"docs/{chapter['path']}", chapter["path"])
            visit(chapter["sub_items"])


def main() -> None:
    # mdBook first asks whether a renderer is supported. All are.
    if sys.argv[1:2] == ["supports"]:
        return
    context, book = json.load(sys.stdin)
    visit(book["items"])
    readme = (Path(context["root"]) / "../README.md").read_text(encoding="utf-8")
    content = rewrite(readme, "README.md", INDEX)
    chapter = {"name": "Overview", "content": content, "path": INDEX, "sub_items": [], "parent_names": []}
    book["items"].insert(0, {"Chapter": chapter})
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
