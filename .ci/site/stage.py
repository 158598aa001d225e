"""Copies the manual into a folder that MkDocs can build: stage.py FOLDER.

The pages are written to be read in the repository, so they use GitHub's Markdown and link to files
outside docs/. Each such file is published under repository/, which keeps the site self-contained.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
DOCS = ROOT / "docs"
IMAGES = {".png", ".svg"}
CODE_OR_LINK = re.compile(r"(?s)```.*?```|`[^`]*`|\]\((?P<path>[^):#]+)(?P<anchor>#[^)]*)?\)")
NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"

def staged_path(source: Path) -> Path:
    """Returns the place of a file or folder among the site's sources."""
    if source.is_relative_to(DOCS):
        return source.relative_to(DOCS)
    # MkDocs leaves out names that start with a dot.
    path = Path("repository", *(part.lstrip(".") for part in source.relative_to(ROOT).parts))
    return path if path.suffix in {".md", *IMAGES} else path.with_name(f"{path.name}.md")

def convert_markdown(text: str) -> str:
    """Rewrites the two constructs that Python-Markdown reads differently from GitHub."""
    # The body of a numbered item needs four spaces.
    text = re.sub(
        r"(?m)^\d\. .*\n(?:(?: {3}.*)?\n)+", lambda item: item[0].replace("\n ", "\n  "), text
    )
    # A code span in a table needs no escape for a bar, and would show the backslash.
    return re.sub(
        r"(?m)^\|.*",
        lambda row: re.sub(r"`[^`]*`", lambda span: span[0].replace("\\|", "|"), row[0]),
        text,
    )

def read_page(source: Path) -> str:
    """Returns a page, a source file or a list of a folder's tracked files as Markdown."""
    if source.suffix == ".md":
        return convert_markdown(source.read_text("utf-8"))
    title = f"{NOT_SEARCHED}# {source.relative_to(ROOT)}\n\n"
    if source.is_file():
        return f"{title}``````{source.suffix[1:]}\n{source.read_text('utf-8').rstrip()}\n``````\n"
    tracked = subprocess.check_output(["git", "ls-files", "-z"], cwd=source, text=True)
    names = sorted({path.split("/")[0] for path in tracked.split("\0") if path})
    return title + "".join(f"- [`{name}`]({source.name}/{name})\n" for name in names)

def stage_file(source: Path, folder: Path) -> list[Path]:
    """Writes one file into the folder, and returns the targets of its links."""
    destination = folder / staged_path(source)
    destination.parent.mkdir(parents=True, exist_ok=True)
    linked: list[Path] = []

    def relink(found: re.Match[str]) -> str:
        if not found["path"]:
            return found[0]
        target = (source.parent / found["path"]).resolve()
        if not target.exists() or not target.is_relative_to(ROOT):
            sys.exit(f"{source.relative_to(ROOT)} links to {found['path']}: not in the repository")
        linked.append(target)
        path = os.path.relpath(folder / staged_path(target), destination.parent)
        return f"]({path}{found['anchor'] or ''})"

    if source.suffix in IMAGES:
        shutil.copyfile(source, destination)
    elif source.suffix == ".md" or source.is_dir():
        destination.write_text(CODE_OR_LINK.sub(relink, read_page(source)), "utf-8")
    else:
        destination.write_text(read_page(source), "utf-8")
    return linked

def read_navigation(index: Path) -> list[object]:
    """Turns each heading of the index into a section, and each listed link into a page."""
    navigation: list[object] = [{"Home": index.name}]
    for section in index.read_text("utf-8").split("\n## ")[1:]:
        links = re.findall(r"(?m)^- \[(.+?)\]\((.+?)\)", section)
        navigation.append({section.splitlines()[0]: [{title: path} for title, path in links]})
    return navigation

def main(folder: Path) -> None:
    pending = list(DOCS.rglob("*.md"))
    staged: set[Path] = set()
    while pending:
        source = pending.pop()
        if source not in staged:
            staged.add(source)
            pending += stage_file(source, folder / "docs")
    for asset in ("search.js", "style.css"):
        shutil.copy(HERE / asset, folder / "docs")
    config = {"INHERIT": str(HERE / "mkdocs.yml"), "nav": read_navigation(folder / "docs/index.md")}
    (folder / "mkdocs.yml").write_text(json.dumps(config), "utf-8")

if __name__ == "__main__":
    main(Path(sys.argv[1]))
