"""Runs a `polity` command line as a process on a simulated node."""

import os
import shlex

import click

from polity_cli.cli.group import COMMANDS, cli
from tests.proofs.simulation.runs.process import Process


def load_commands():
    """Imports the commands now, because only imported modules get the simulated clocks."""
    context = click.Context(cli)
    for name in COMMANDS:
        cli.get_command(context, name)
    cli.get_command(context, "service").get_command(context, "unblock")


class CommandLine:
    """A running command. `exit_code` is None until it exits, and stays None if it is killed."""

    def __init__(self, environment, node, line, on_exit):
        self.words = shlex.split(line)
        self.exit_code = None
        self.started_s = environment.net.now_s
        self._environment = environment
        self._on_exit = on_exit
        name = f"`polity {line}` on {node} at {self.started_s:.3f}"
        self.process = Process(environment.net, name, node, self._run)

    @property
    def output(self):
        return "\n".join(self._environment.said.get(self.process.name, ()))

    def _run(self):
        environment = self._environment
        location = [
            f"--rpc-addr={environment.address(self.process.node)}",
            f"--state-dir={environment.folder}",
            f"--config={os.devnull}",
        ]
        exit_code = cli.main([*self.words, *location], prog_name="polity", standalone_mode=False)
        self.process.check_alive()
        self.exit_code = exit_code
        environment.log_event(self.process.name, f"exits with status {exit_code}")
        self._on_exit(self)
