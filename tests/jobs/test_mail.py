"""The mail of a job's output, with a stand-in for sendmail. `tests/real/hosts/test_apply.py` has Exim."""

import email
import os
import re

import pytest

from polity_cli.errors import Unfit
from polity_cli.jobs.definitions.comparison import shared_options
from polity_cli.jobs.definitions.definition import JobDefinition
from polity_cli.jobs.definitions.schedule import Schedule
from polity_cli.jobs.running import mail
from polity_cli.jobs.running.capture import Capture
from polity_cli.jobs.schedulers.choice import stored_job
from tests.jobs.cron_node import add

pytestmark = pytest.mark.usefixtures("cron_node")

JOB = JobDefinition("report", ("true",), Schedule("@daily", "UTC"), mail_to="a@example.com,ops")


def install_sendmail(home, script):
    (home / "bin/sendmail").write_text(f"#!/bin/sh\ncd {home}\n{script}\n")
    (home / "bin/sendmail").chmod(0o755)


@pytest.fixture
def sent(home):
    install_sendmail(home, 'echo "$@" >arguments; env >environment; cat >message')

    def sent(job=JOB, output=b"text\n", exit_code=0):
        mail.send(job, output, exit_code)
        return email.message_from_bytes((home / "message").read_bytes())

    return sent


def test_a_mail_names_the_job_and_its_failure_and_has_no_variables(sent, home, monkeypatch):
    monkeypatch.setenv("PASSWORD", "s3cret")
    message = sent(JOB._replace(env=("TOKEN=s3cret",)), exit_code=7)
    assert re.fullmatch(r"Cron <.+@.+> polity job report \(failed with status 7\)", message["Subject"])
    assert (home / "arguments").read_text() == "-i -odi a@example.com ops\n"
    assert "s3cret" not in message.as_string() + (home / "environment").read_text()


def test_crons_variables_for_the_sender_and_the_type_apply(sent):
    message = sent(JOB._replace(env=("MAILFROM=jobs@example.com", "CONTENT_TYPE=text/html")))
    assert (message["From"], message.get_content_type()) == ("jobs@example.com", "text/html")


def test_no_name_variable_or_output_adds_a_header(sent):
    attack = "x\r\nBcc: other@example.com"
    names = "MAILFROM", "CONTENT_TYPE", "CONTENT_TRANSFER_ENCODING"
    job = JOB._replace(role=attack, env=tuple(f"{name}={attack}" for name in names))
    assert sent(job, b"Bcc: other@example.com\n\n").keys() == sent().keys()


@pytest.mark.parametrize("address", ["-oQ/tmp", "a,-t", "a b", "a\nBcc: b", "a\n", "|cat", "/tmp/file", "a,"])
def test_no_address_adds_a_header_or_an_argument(address):
    assert "not a list of plain addresses" in add(f"--mail-to={address}", "true")["error"]


@pytest.mark.parametrize("output", [b"caf\xc3\xa9\n.\n\xff\n", b"x" * 5000 + b"=\n", b"a\0b\n"])
def test_any_output_arrives_whole_in_lines_that_smtp_allows(sent, home, output):
    assert sent(output=output).get_payload(decode=True) == output
    assert not re.search(rb"\0|.{999}", (home / "message").read_bytes())


def test_a_long_output_keeps_its_start_and_its_end_and_marks_the_cut():
    transcript = mail.Transcript()
    transcript.put(b"start".ljust(mail.MAX_BYTES, b"."))
    assert b"polity" not in transcript.text()
    for data in (b"." * 3_000_000, b"e", b"nd"):
        transcript.put(data)
    start, left_out, end = re.split(rb"\n\[polity: (\d+) bytes .*\]\n", transcript.text())
    assert (start[:5], end[-3:], len(transcript.text()) <= mail.MAX_BYTES) == (b"start", b"end", True)
    assert len(start) + int(left_out) + len(end) == mail.MAX_BYTES + 3_000_003


def test_only_the_output_of_attempts_is_collected():
    transcript = mail.Transcript()
    capture = Capture([], transcript.put)
    for text in (b"one", b"two"):
        os.write(capture.input, b"waiting")
        with capture.attempt(lambda *_: None):
            os.write(capture.input, text)
    assert transcript.text() == b"onetwo"


@pytest.mark.parametrize(
    ("script", "words"),
    [
        ("echo no relay >&2; exit 75", "status 75: no relay"),
        ("until [ -e go ]; do sleep 0.1; done", "not finished"),
    ],
)
@pytest.mark.filterwarnings("ignore:subprocess .* is still running")
def test_a_failed_delivery_is_described(home, monkeypatch, script, words):
    if "go" in script:
        monkeypatch.setattr(mail, "_SENDMAIL_WAIT_S", 0.1)
    install_sendmail(home, script)
    try:
        with pytest.raises(Unfit, match=words):
            mail.send(JOB, bytes(mail.MAX_BYTES), 0)
    finally:
        (home / "go").touch()


def test_a_missing_sendmail_is_reported_only_when_the_option_is_added(monkeypatch):
    monkeypatch.setattr(mail, "sendmail_path", lambda: None)
    assert "sendmail is not installed" in add("--mail-to", "ops", "true")["stderr"]
    assert "sendmail" not in add("--mail-to", "ops", "true")["stderr"]
    mail.send(JOB, b"text", 0)


def test_options_that_mail_nothing_get_a_warning(sent):
    assert "use --mail-to" in add("--env", "MAILTO=ops", "true")["stderr"]
    assert "mail" not in add("--env", "MAILTO=ops", "--mail-to", "ops", "true")["stderr"]
    assert "never mailed" in add("--private-output", "--mail-to", "ops", "true", role="private")["stderr"]


@pytest.mark.parametrize("mail_to", ["", "a@example.com,ops"])
def test_the_option_is_stored_beside_the_arguments_and_is_not_dropped_by_accident(mail_to):
    add("--mail-to", mail_to, "true")
    job = stored_job("poller")
    assert (job.mail_to, "mail" in " ".join(job.args())) == (mail_to, False)
    assert add(*job.add_args()[3:])["outcome"] == "unchanged"
    assert "omits --mail-to" in add()["error"]


def test_nodes_compare_their_addresses_but_not_their_own_users():
    ops, root, team, nobody = (shared_options(JOB._replace(mail_to=to)) for to in ("ops", "root", "t@x", ""))
    assert ops == root
    assert ops != team != nobody != ops
