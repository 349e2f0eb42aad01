"""Adds the pages outside docs/ to the site, and sets up syntax highlighting.

The links on those pages are written for the checkout, and are adjusted.
"""

import os
import re
from pathlib import Path

from mkdocs.structure.files import File
from pygments.formatters import HtmlFormatter
from pygments.lexers.shell import BashSessionLexer

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
SOURCES = {
    "index.md": ROOT / "README.md",
    "changelog.md": ROOT / "CHANGELOG.md",
    "upgrading-older.md": ROOT / "UPGRADING-OLDER.md",
    "contributing.md": ROOT / "CONTRIBUTING.md",
    "licence.md": ROOT / "LICENSE",
    "tests.md": ROOT / "tests/README.md",
    "site.css": ROOT / "scripts/site/site.css",
}
PLACES = {source: DOCS / name for name, source in SOURCES.items()}
RELATIVE_LINK = re.compile(r"(?<=\]\()[\w./-]+(?=[#)])")


def on_config(_config):
    # Pygments would treat a command after a prompt such as `db1,db2 #` as output, and has no option for this.
    BashSessionLexer._ps1rgx = re.compile(r"^((?:[\w,]+ )?[$#] )(.*\n?)")


def on_files(files, config):
    for name, source in SOURCES.items():
        files.append(File.generated(config, name, abs_src_path=str(source)))
    styles = "\n".join(HtmlFormatter().get_token_style_defs(".rst-content .highlight"))
    files.append(File.generated(config, "highlight.css", content=styles))
    return files


def on_page_markdown(markdown, page, **_):
    def adjusted(link):
        target = Path(os.path.normpath(Path(page.file.abs_src_path).resolve().parent / link[0]))
        return os.path.relpath(PLACES.get(target, target), (DOCS / page.file.src_uri).parent)

    return RELATIVE_LINK.sub(adjusted, markdown)
