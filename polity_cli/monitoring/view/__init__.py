"""One view of the cluster for all commands, and the pure functions that interpret it.

    reader.read_view(session, seats)            registers, queues, reports, and the nodes that did not answer
    standbys.standbys(view, seat)               which nodes can take over, and why the others cannot
    progress.progress(view, seat)               whether the service is starting, up, stopping or failed
    objections.objections(view, seat, target)   the reasons not to move or stop the service now
    policy.ruling(operation, objections)        whether a command refuses, waits or warns

Only the reader talks to the cluster. A view is not atomic and grants nothing: every write keeps its guard.
"""
