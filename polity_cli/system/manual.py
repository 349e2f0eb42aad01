"""Finds the installed manual, so that messages name pages that exist on this machine."""

import os

_PACKAGE = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))


def manual_page(name: str) -> str:
    """Return the path of a page, such as "guides/elections.md".

    A checkout has the manual beside the package. The wheel and the Debian package install it in
    share/polity/docs, below the same prefix as the package.
    """
    prefix = os.path.dirname(_PACKAGE)
    path = os.path.join(prefix, "docs", name)
    while not os.path.isfile(path):
        if prefix == os.path.dirname(prefix):
            return f"docs/{name} in polity's source"
        path = os.path.join(prefix, "share", "polity", "docs", name)
        prefix = os.path.dirname(prefix)
    return path
