"""Checks whether Serf would still start if the voter tag were added to its configuration."""

import shlex

from polity_cli.core.config.settings import Settings
from polity_cli.serf.config import read_serf_config
from polity_cli.serf.tags import MAX_TAG_BYTES, excess_bytes


def tag_obstacle(settings: Settings) -> str:
    """Return why Serf would not start with the tag in its configuration, and what to do instead; or ""."""
    config = read_serf_config(settings.rpc_addr)
    tags = config.tags()
    tags_file = config.text("tags_file")
    if excess := excess_bytes(tags | {settings.namespace: "voter"}):
        where = f"its tags_file {tags_file}" if tags_file else "its configuration"
        return (
            f"Serf's tags would exceed their limit of {MAX_TAG_BYTES} bytes: shorten the tags in {where} by "
            f"{excess} bytes, and run this command again"
        )
    if tags_file:
        return (
            f"Serf keeps its tags in the tags_file {tags_file}, and will not start if its configuration "
            f"also has tags: run `serf tags -set {shlex.quote(settings.namespace)}=voter`. Always restart "
            "this Serf agent instead of reloading it, because SIGHUP empties the file"
        )
    return ""
