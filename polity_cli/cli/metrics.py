"""`polity metrics`."""

import click

from polity_cli.cli.options import Command, Location, from_home, with_location
from polity_cli.cli.terminal import exit_now, write_answer
from polity_cli.errors import BadInput
from polity_cli.http.metrics import Metrics
from polity_cli.http.status import Status
from polity_cli.system import files


@click.command(
    cls=Command,
    short_help="Print the state of the cluster for Prometheus.",
    exits=(2, 8),
    example="polity metrics --output /var/lib/prometheus/node-exporter/polity.prom",
)
@click.option(
    "--output", callback=from_home, metavar="FILE", help="Write to FILE, which is replaced as a whole."
)
@with_location
def metrics(output: str | None, location: Location) -> None:
    """Print the metrics that `polity agent` has at /metrics, for nodes without an agent.

    For the textfile collector of node_exporter, run this each minute. Exits with 0 even without a quorum;
    `polity_has_quorum` is then 0.
    """
    settings = location.settings()
    text = Metrics(settings).text(Status(settings, is_once=True).look().data)
    if output is None:
        exit_now(0 if write_answer(text.decode().rstrip()) else 1)
    try:
        files.replace(output, text, 0o644)
    except OSError as error:
        raise BadInput(
            f"cannot write {output}: {error.strerror}",
            hint="the folder must exist, and this user may write to it",
        ) from error
