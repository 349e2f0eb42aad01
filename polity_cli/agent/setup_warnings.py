"""Warns about likely mistakes in a node's setup, with which the agent can still run."""

from polity_cli.core.config.settings import Settings
from polity_cli.serf.client import SerfClient
from polity_cli.serf.config import read_serf_config
from polity_cli.system.log import logger


def warn_about_zone(settings: Settings) -> None:
    """Warn if --zone has probably consumed the next option, as in `--zone $EMPTY --vote`."""
    if settings.zone.startswith("-"):
        logger.warning(
            "the zone is %s, which looks like an option but has no effect as one. If the zone comes from a "
            'variable that may be empty, quote it, as in --zone "$ZONE"',
            settings.zone,
        )


def warn_about_unused_key(serf: SerfClient, settings: Settings) -> None:
    """Warn if Serf runs unencrypted although it has a key, which it reads only when it starts."""
    if serf.stats().get("serf", {}).get("encrypted") == "true":
        return
    config = read_serf_config(settings.rpc_addr)
    if source := config.source_of("encrypt_key") or config.source_of("keyring_file"):
        logger.warning(
            "Serf runs unencrypted although %s configures a key, probably because Serf was started first. "
            "Anyone who can reach its port can join. Restart Serf on all such nodes together, because nodes "
            "with and without the key cannot communicate",
            source,
        )
