"""Whether two reads of Serf's log buffer may have missed lines between them."""

from types import SimpleNamespace

from polity_cli.serf.recent_log import RecentLog


def lines(time, count):
    return [f"2026/10/25 {time} [INFO] agent: Received event: query: load"] * count


def is_complete(*reads):
    remaining = iter(reads)
    log = RecentLog(SimpleNamespace(recent_log=lambda pause_s: next(remaining)), 0)
    for _ in reads:
        log.read()
    return log.covers(2)


def test_overlapping_reads_are_complete_after_the_end_of_daylight_saving_time():
    assert is_complete(*(lines("02:59:00", old) + lines("02:00:01", 512 - old) for old in (500, 490)))


def test_a_burst_of_identical_lines_is_not_an_overlap():
    assert not is_complete(lines("02:00:01", 512), lines("02:00:01", 512))
