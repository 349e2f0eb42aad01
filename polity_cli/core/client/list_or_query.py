"""Decides whether to list all roles, or to query the wanted ones separately.

A query costs a round trip, and a list grows with the number of roles. The rules differ because each caller
knows something else about those costs.
"""

from polity_cli.core.client.ledger_reader import LedgerReader

_ROLES_PER_QUERY = 10
"""Listing this many roles takes about as long as one query on a fast network, or one Serf query."""
_FEW_ROLES = 10
"""A command queries up to this many roles without considering a list."""
_LISTED_ROLE_S = 0.0001
"""The approximate time per role for a listing over direct connections."""
_MAX_LISTED_BY_SERF = 30
"""Each Serf query lists about ten roles, so a longer list would take too long for an HTTP client."""
_MAX_DIRECT_QUERIES = 256
"""This is more than the recent roles, so that those never cause a full list."""
_MAX_SERF_QUERIES = 2


def should_list_once(wanted: int, reader: LedgerReader) -> bool:
    """Return whether a single reading of `wanted` roles should list them.

    A few roles are always queried, because a list costs more than a few queries.
    """
    limit = _ROLES_PER_QUERY * wanted
    return wanted > _FEW_ROLES and reader.read(
        lambda ledger: len(ledger.roles(limit=limit + 1)) <= limit, False
    )


def should_list_for_http(wanted: int, roles: int, *, has_agent: bool, answer_s: float) -> bool:
    """Return whether the HTTP server should list all `roles` for clients that wait for `wanted` of them.

    The server measures how long the voters take to answer. The slower they are, the more a list saves.
    """
    if not has_agent:
        return roles <= min(_ROLES_PER_QUERY * wanted, _MAX_LISTED_BY_SERF)
    return roles <= wanted * max(_ROLES_PER_QUERY, answer_s / _LISTED_ROLE_S)


def should_list_in_full(unsettled: int, *, has_agent: bool) -> bool:
    """Return whether the full list beats a query for each role that the list of active roles left open."""
    return unsettled > (_MAX_DIRECT_QUERIES if has_agent else _MAX_SERF_QUERIES)
