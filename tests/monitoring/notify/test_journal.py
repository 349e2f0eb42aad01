"""Copies of the journal agree, stay small, and tolerate any input from another process."""

from itertools import permutations
from random import Random

from polity_cli.core.config.notify import NotifySettings
from polity_cli.core.transport.questions import decode, encode
from polity_cli.monitoring.notify.journal import DeliveryStage, Incident, Journal, incidents_in
from polity_cli.monitoring.notify.message import compose


def test_an_incident_that_ends_while_being_notified_still_needs_a_recovery_message():
    versions = (
        Incident("a"),
        Incident("a", ended_at=5, serial=2),
        Incident("a", told=DeliveryStage.BEGINNING, serial=3),
    )
    for order in permutations(versions):
        assert Journal(order).undelivered == [
            Incident("a", ended_at=5, told=DeliveryStage.BEGINNING, serial=3)
        ]


def test_the_journal_drops_only_finished_incidents_from_earlier_updates():
    journal = Journal().changed([Incident("open"), Incident("untold", ended_at=1)])
    for change in "ab":
        journal = journal.changed(
            Incident(f"{change}{n}", ended_at=1, told=DeliveryStage.ALL) for n in range(600)
        )
        assert {it.id for it in journal} == {"open", "untold", *(f"{change}{n}" for n in range(600))}


def test_any_input_gives_a_journal_that_can_be_stored_and_notified():
    rng = Random(0)
    values = [None, True, -1, 0, 1, 7, 2**37, 2**63, 1.5, "", "a", "\n\0😀" * 999, b"x", [], {}]
    for _ in range(50):
        rows = [{key: rng.choice(values) for key in (*Incident._fields, "new")} for _ in range(20)]
        journal = Journal(incidents_in([*rows, *values])).changed([Incident("sound")])
        assert Journal(incidents_in(decode(encode({"i": journal.data()}))["i"])).digest == journal.digest
        assert len(compose(journal.undelivered, journal.open, NotifySettings(), "n1").text.encode()) < 4096
    assert not any(list(incidents_in(value)) for value in values)
