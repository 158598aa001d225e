"""Adds llms.txt and the Markdown pages to a built site: llms.py STAGED_DOCS SITE.

The file follows the llms.txt convention, and takes all its text from docs/index.md. Its links are
relative, so the site works at any address.
"""

import re
import shutil
import sys
from pathlib import Path


def render(index: str) -> str:
    """Keeps the title, the first paragraph and the lists of the index."""
    introduction, *sections = index.split("\n## ")
    title, summary = introduction.split("\n\n")[:2]
    blocks = [title, f"> {' '.join(summary.split())}"]
    for section in sections:
        items = re.findall(r"(?m)^- \[.*(?:\n  .*)*", section)
        blocks.append(f"## {section.splitlines()[0]}")
        blocks.append("\n".join(" ".join(item.split()) for item in items))
    return "\n\n".join(blocks) + "\n"


def main(docs: Path, site: Path) -> None:
    # MkDocs publishes only HTML. Unlisted pages are copied too, because listed pages link to them.
    for page in docs.rglob("*.md"):
        destination = site / page.relative_to(docs)
        destination.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(page, destination)
    text = render((docs / "index.md").read_text("utf-8"))
    (site / "llms.txt").write_text(text, "utf-8")
    # A target with a colon is an external URL.
    paths = re.findall(r"\]\(([^):#]+)[#)]", text)
    if missing := [path for path in paths if not (site / path).is_file()]:
        sys.exit(f"llms.txt links to files that the site lacks: {', '.join(missing)}. "
                 "Check their entries in docs/index.md.")


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
