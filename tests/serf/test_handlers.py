"""Handlers that polity's messages would start are recognised, and told apart from the hook."""

import pytest

from polity_cli.serf.handlers import describe_unfiltered, has_hook, parse_handlers


@pytest.mark.parametrize(
    ("entry", "kind"),
    [
        ("secret", "all events"),
        ("member-join,user=secret", "all user events"),
        ("query=A=1 secret", "all queries"),
    ],
)
def test_an_unfiltered_handler_is_reported_without_its_command(entry, kind):
    handlers = parse_handlers([entry])
    assert kind in describe_unfiltered(handlers)
    assert "secret" not in describe_unfiltered(handlers)
    assert not has_hook(handlers, "polity")


def test_filtered_handlers_and_the_hook_are_not_reported():
    handlers = parse_handlers(["member-join,user:deploy=deploy", "query=/usr/bin/polity-hook"])
    assert describe_unfiltered(handlers) == ""
    assert has_hook(handlers, "polity")
