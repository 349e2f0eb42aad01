"""The two ways to the voters, as far as the rules and the voters can tell them apart.

    how long a message may be     a Serf query cannot carry a long one; a coordinator is told the limit
    how long an answer may be     a voter is told the limit, and cuts its lists to it
    how soon answers come         the pace of an operation follows that

A case names its ways. With both, each voter may take each message by either way, or by one after the other,
and before each of its steps a proposer may find that it reaches the voters by the other way now. Any message
may be lost, so this includes voters that only one way reaches, for a while or for good.
"""

from polity_cli.core.consensus import messages as m
from polity_cli.core.consensus.operation import RetryTiming
from polity_cli.core.voter import handler
from polity_cli.core.voter.ledger import Ledger
from polity_cli.core.wire import codec
from polity_cli.core.wire.frames import REPLY_BYTES
from tests.proofs.simulator.faults import Route

Ways = tuple[Route, ...]

SERF: Ways = (Route.SERF,)
DIRECT: Ways = (Route.DIRECT,)
BOTH: Ways = (Route.DIRECT, Route.SERF)
NAMES = {SERF: "serf", DIRECT: "direct", BOTH: "both-ways"}

MESSAGE_BYTES = {Route.SERF: codec.QUERY_BYTES, Route.DIRECT: REPLY_BYTES}
_REPLY_BYTES = {Route.SERF: codec.RESPONSE_BYTES, Route.DIRECT: REPLY_BYTES}
_ANSWER_S = {Route.SERF: 0.2, Route.DIRECT: 0.002}


def paced(pace: RetryTiming, route: Route) -> RetryTiming:
    """The pace of a proposer whose answers come this way."""
    return pace.for_answers_after(_ANSWER_S[route])


def carries(route: Route, message: m.Message) -> bool:
    return len(codec.encode(message, most=REPLY_BYTES)) <= MESSAGE_BYTES[route]


def answer(ledger: Ledger, message: m.Message, route: Route) -> m.Reply | None:
    """The answer to a message that comes this way, without the ledger's serial, which no rule reads."""
    data = handler.answer(ledger, codec.encode(message, most=MESSAGE_BYTES[route]), _REPLY_BYTES[route])
    return None if data is None else codec.decode_reply(data, _REPLY_BYTES[route])._replace(serial=0)
