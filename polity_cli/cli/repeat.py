"""`--watch` of `polity roles` and `polity voters`: prints the answer again after each change."""

import json
from collections.abc import Callable
from time import sleep
from typing import NoReturn

from polity_cli.cli.command import Answer
from polity_cli.cli.interruption import Interruption
from polity_cli.cli.terminal import exit_now, print_error, write_answer
from polity_cli.errors import NoQuorum, PolityError

_INTERVAL_S = 1.0


def answer_or_watch(
    look: Callable[[], Answer], interruption: Interruption, *, watch: bool, as_json: bool
) -> Answer:
    """Return the answer of `look` or, with `watch`, print it after each change until a signal comes."""
    if watch:
        _watch(look, interruption, as_json=as_json)
    return look()


def _watch(look: Callable[[], Answer], interruption: Interruption, *, as_json: bool) -> NoReturn:
    """Print the answers. A lack of a quorum is printed and retried. Raises other PolityErrors."""
    last: object = None
    while interruption.signal == 0:
        try:
            answer = look()
            if interruption.signal:
                break  # the answer may be incomplete
            now: object = {key: value for key, value in answer.data.items() if key != "seconds"}
            if now != last:
                write_answer(json.dumps(dict(answer.data)) if as_json else f"{answer.text or answer.note}\n")
        except NoQuorum as error:
            now = str(error)
            if now != last:
                print_error(error)
        except PolityError:
            if interruption.signal == 0:
                raise
            break
        last = now
        sleep(_INTERVAL_S)
    exit_now(128 + interruption.signal)
