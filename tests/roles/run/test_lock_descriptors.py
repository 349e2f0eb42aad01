"""A program with many locks must not run out of descriptors."""

import os
from contextlib import ExitStack, closing

from polity_cli.roles.run import run_locks


def test_only_a_few_locks_at_a_time_use_a_socket_to_show_their_process(tmp_path):
    roles = [f"shard-{number}" for number in range(40)]
    options = {"agent": str(tmp_path), "is_block": True}
    for order in (roles, roles[::-1]):
        with ExitStack() as stack:
            for role in order:
                stack.enter_context(
                    closing(run_locks.lock_run(str(tmp_path), "polity", "n1", role, **options))
                )
            shown = [it for it in order if run_locks.is_locked_by(os.getpid(), "polity", "n1", it, **options)]
            assert shown == order[: run_locks.MAX_PROCESS_SOCKETS]
