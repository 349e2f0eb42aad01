"""Messages as a receiver on loopback or a command gets them."""

import json
import threading
from contextlib import nullcontext

import pytest

from polity_cli.core.config.notify import NotifySettings
from polity_cli.monitoring.notify.channel import Channel
from polity_cli.monitoring.notify.journal import Incident
from polity_cli.monitoring.notify.message import compose_versions, for_chat
from polity_cli.roles.watch.sinks import DeliveryFailed
from polity_cli.system.stop import Stop
from tests.project.docs.command_lines import ROOT
from tests.support.watching import receiver

UNRULY = "<!channel> @all [a](b) $(false) ü\r\nBcc: x\n~!false\n.\n"


def send(*texts, **table):
    settings = NotifySettings(**table)
    batch = [
        Incident(it, it, "error", "down", text=it, hint="`polity log`") for it in texts or ["web is down"]
    ]
    Channel(settings, "n1", Stop()).send(*compose_versions(batch, batch, settings, "n1"))


def test_a_message_states_the_problem_its_start_time_and_the_fix(tmp_path):
    with receiver() as server:
        (tmp_path / "url").write_text(server.url.replace("//", "//me:p%40ss@") + "\n")
        send(url_file=str(tmp_path / "url"), format="text", name="shop")
    (request,) = server.requests
    assert (request.path, request.headers["Authorization"]) == ("/hook?token=hidden", "Basic bWU6cEBzcw==")
    assert request.body.decode().split("\n") == [
        "[shop] FAIL web is down",
        "    `polity log`",
        f"    Since 1970-01-01 00:00:00 UTC. Runbook: {ROOT}/docs/operations/troubleshooting.md#down",
        "Sent by n1. Open problems: 1.",
    ]


def test_a_name_cannot_trigger_a_chat_mention_and_500_problems_fit_into_one_message():
    with receiver() as server:
        send(UNRULY, "postgresql@15-main", *map(str, range(498)), url=server.url)
    text = json.loads(server.requests[0].body)["text"]
    assert not any(it in text for it in ("<!", "@all", "](", "\nBcc"))
    assert all(it in text for it in ("postgresql@15-main", "polity status --all", "Open problems: 500"))
    assert len(text.encode()) < 4096


@pytest.mark.parametrize("text", ["journalctl -u wg-quick@wg0", "polity-service@web", "ssh root@db1"])
def test_a_command_can_be_copied_from_a_chat(text):
    assert for_chat(text) == text


@pytest.mark.parametrize("text", ["@bob", "a @bob", "a-@bob", "a.@bob", "_@bob", "a@everyone", "a@here"])
def test_whatever_a_chat_takes_for_a_mention_is_broken(text):
    assert "@\u200b" in for_chat(text)


@pytest.mark.parametrize("body", [b"OK", b"OK (rate limited)", b"", b"OK (not found)"])
def test_a_heartbeat_fails_if_the_monitor_does_not_know_the_check(body):
    with receiver(lambda _: 200, body=body) as server:
        channel = Channel(NotifySettings(exec="true", heartbeat_url=server.url), "n1", Stop())
        with pytest.raises(DeliveryFailed, match="no check") if b"not found" in body else nullcontext():
            channel.call_heartbeat_url()
    assert len(server.requests) == 1


def test_a_name_adds_no_header_and_no_line_to_a_mail(tmp_path):
    send(UNRULY, exec=f'(printf "%s\\n" "$POLITY_LEVEL" "$POLITY_SUBJECT"; cat) >{tmp_path}/mail')
    level, subject, first, *rest = (tmp_path / "mail").read_text().splitlines()
    assert (level, subject, len(rest)) == ("error", first, 3)
    assert "$(false) ü\\r\\nBcc" in subject


def test_a_command_gets_the_longest_message_on_a_python_without_memfd_create(tmp_path, monkeypatch):
    monkeypatch.delattr("os.memfd_create", raising=False)
    send(*map(str, range(500)), exec=f"cat >{tmp_path}/mail")
    assert (tmp_path / "mail").read_text().endswith("Open problems: 500.\n")


@pytest.mark.parametrize(("limit", "code", "tries"), [(2000, 400, 2), (1024, 422, 3), (200, 413, 4)])
@pytest.mark.parametrize("texts", [range(100), ["x" * 600 + str(n) for n in range(9)]], ids=["many", "long"])
def test_a_message_that_is_refused_as_too_long_is_shortened(limit, code, tries, texts):
    with receiver(lambda request: code if len(request.body) > limit else 204) as server:
        send(*map(str, texts), url=server.url, format="text")
    assert len(server.requests) == tries
    text = server.requests[-1].body.decode()
    assert text.startswith("[polity] FAIL ")
    listed = text.count("[polity] FAIL ")
    assert f"And {len(texts) - listed} FAIL" in text or f"(and {len(texts) - listed} more)" in text


def test_delivery_fails_if_the_receiver_refuses_every_version_of_a_message():
    with receiver(lambda _: 400) as server, pytest.raises(DeliveryFailed, match="returned HTTP 400"):
        send(url=server.url)
    assert len(server.requests) == 2


@pytest.mark.parametrize("code", [302, 404, 500])
def test_only_2xx_is_a_delivery(code):
    with receiver(lambda _: code) as server, pytest.raises(DeliveryFailed, match=f"returned HTTP {code}"):
        send(url=server.url)
    assert len(server.requests) == 1


def test_a_failure_reports_its_cause_and_no_part_of_the_url(tmp_path):
    def check(cause, **table):
        with pytest.raises(DeliveryFailed, match=cause) as caught:
            send(**table)
        assert not any(part in str(caught.value) for part in ("hidden", "127.0.0.1"))

    released = threading.Event()
    with receiver(lambda _: released.wait() and 204) as server:
        check("no answer", url=server.url, timeout_s=0.1)
        released.set()
        check("cannot reach", url=server.url.replace("http", "https"), timeout_s=1)
    check("Connection refused", url=server.url)
    check("No such file", url_file=str(tmp_path / "url"))
    (tmp_path / "url").write_text(f"url = {server.url}")
    check("only a URL", url_file=str(tmp_path / "url"))
    check("exit code 3", exec="exit 3 # hidden")
    check("was killed", exec="sleep 600", timeout_s=0.1)
