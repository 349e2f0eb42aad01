"""Implements `polity metrics`, which prints Prometheus metrics on nodes without `polity agent`."""

import click

from polity_cli.cli.common.options import Command, Location, expand_home_option, with_location
from polity_cli.cli.common.terminal import status_line, write_answer
from polity_cli.core.client.client import Client
from polity_cli.errors import BadInput
from polity_cli.monitoring.http.metrics import Metrics
from polity_cli.monitoring.status.status import Status
from polity_cli.system import files
from polity_cli.system.disks import HUNG_S


@click.command(
    cls=Command,
    short_help="Print the state of the cluster for Prometheus.",
    exits=(2, 8, 130),
    example="polity metrics --output /var/lib/prometheus/node-exporter/polity.prom",
)
@click.option(
    "--output", callback=expand_home_option, metavar="FILE", help="Write to FILE, replacing it atomically."
)
@with_location
def metrics(output: str | None, location: Location) -> int:
    """Print the Prometheus metrics that `polity agent` serves at /metrics. Use this on nodes that do not run
    it.

    For node_exporter's textfile collector, run the command every minute. It exits with status 0 even without
    a quorum, in which case `polity_has_quorum` is 0.
    """
    settings = location.settings()
    status_line.start()
    client = Client(settings)
    is_hung = client.avoid_hung_disk(HUNG_S)
    text = Metrics(settings, reads_disk=not is_hung).text(
        Status(settings, is_once=True, client=client).read().data
    )
    if output is None:
        return 0 if write_answer(text.decode().rstrip()) else 1
    try:
        files.replace(output, text, 0o644)
    except OSError as error:
        raise BadInput(
            f"cannot write {output}: {error.strerror}",
            hint="the directory must exist and be writable by this user",
        ) from error
    return 0
