"""A watchdog as a program. Its arguments are `ORDERS,EVENTS,LOCK KILL_GRACE LINGER RELEASE CMD...`.

`polity run` forks its watchdog. In a process of its own it can run as another user or in a namespace. The
first words are descriptors, RELEASE is Python code. With $SHARES_GROUP, it acts as on a terminal. With
$AWAITS_SURVIVORS, it acts as for a scheduled job. With $IGNORES_SURVIVORS, it has an injected bug.
"""

import os
import sys

from polity_cli.roles.run.process.watchdog import Assignment, serve
from tests.support.edits import edit

if "IGNORES_SURVIVORS" in os.environ:
    edit(serve, "if watchdog.is_runner_dead and watchdog.survivors:", "if False:")

fds, kill_grace_s, linger_s, release, *argv = sys.argv[1:]
orders, events, lock = map(int, fds.split(","))
for fd in (orders, events, lock):
    os.set_inheritable(fd, False)
assignment = Assignment("job", argv, {}, float(kill_grace_s), [lock], [sys.executable, "-c", release])
assignment = assignment._replace(awaits_survivors="AWAITS_SURVIVORS" in os.environ)
is_on_terminal = bool(os.environ["SHARES_GROUP"])
serve(assignment._replace(linger_s=float(linger_s), is_on_terminal=is_on_terminal), orders, events)
