"""Implements `--watch` for `polity roles` and `polity voters` by printing the result whenever it changes."""

import json
from collections.abc import Callable

from polity_cli.cli.common.answer import Answer
from polity_cli.cli.common.invocation import Invocation
from polity_cli.cli.common.terminal import has_reader, print_error, status_line, write_answer
from polity_cli.errors import NoQuorum, PolityError
from polity_cli.system.clock import sleep

_INTERVAL_S = 1.0


def print_changes(invocation: Invocation, poll: Callable[[], Answer]) -> int:
    """Poll once a second and print each new answer, until a signal arrives or stdout is closed.

    Returns the exit code. NoQuorum is printed and polling continues; any other PolityError is raised.
    """
    interruption = invocation.interruption
    previous: object = None
    while interruption.signal == 0:
        if not has_reader():
            return 0
        try:
            invocation.show_status()
            answer = poll()
            if interruption.signal:
                break  # the answer may be incomplete
            current: object = {key: value for key, value in answer.data.items() if key != "seconds"}
            if current != previous:
                data = {"command": invocation.command, **answer.data}
                text = json.dumps(data) if invocation.options.as_json else f"{answer.text or answer.note}\n"
                if not write_answer(text):
                    return 1
        except NoQuorum as error:
            current = str(error)
            if current != previous:
                print_error(error)
        except PolityError:
            if interruption.signal == 0:
                raise
            break
        previous = current
        status_line.stop()
        sleep(_INTERVAL_S)
    return 128 + interruption.signal
