"""An installation edits only the entries that start the agent."""

import os

import pytest

from polity_cli.agent.install.crontab import Crontab
from polity_cli.errors import BadInput, Unfit
from polity_cli.system.crontab import CronUnavailable, read_crontab, write_crontab
from tests.support.homes import home as home

pytestmark = pytest.mark.usefixtures("home")
WORDS = ["/bin/polity", "agent", "--detach"]
OTHERS = (
    "MAILTO=ops\n\n# @reboot polity agent --detach\n0 3 * * * date +\\%F \udce9\r\n"
    "* * * * * polity elect agent && work --detach\n0 * * * * polity agent --reload\n"
)


def test_other_lines_stay_as_they_are():
    crontab = Crontab(OTHERS.removesuffix("\n"))
    assert crontab.entries == []
    text = crontab.with_agent([], WORDS)
    assert text == f"{OTHERS}@reboot /bin/polity agent --detach\n* * * * * /bin/polity agent --detach\n"
    installed = Crontab(text)
    assert installed.with_agent(installed.entries, WORDS) == text
    assert installed.without(installed.entries) == OTHERS


@pytest.mark.parametrize(
    ("command", "options"),
    [
        ("~/.local/bin/polity agent --vote --expect 4 --detach", {"vote": "", "expect": "4"}),
        ("$HOME/bin/polity  agent --detach --zone=a # note", {"zone": "a"}),
        ("/usr/bin/python3 -P -m polity_cli agent --detach --zone $ZONE", {"zone": "b"}),
        ("polity agent --detach --state-dir ~/votes 2>/dev/null", {"state_dir": "HOME/votes"}),
        ('polity agent --detach --config "$HOME/my file"', {"config": "HOME/my file"}),
        ("'/my bin/polity' agent --state-dir '50\\% $a' --detach", {"state_dir": "HOME/50% $a"}),
    ],
)
def test_an_entry_is_adopted_with_its_options(home, command, options):
    (entry,) = Crontab(f"ZONE = b\n*/5 * * * *\t{command}\nZONE=c\n").entries
    assert entry.command.options == {key: text.replace("HOME", str(home)) for key, text in options.items()}


def test_an_entry_keeps_its_place_delay_and_redirection_but_not_its_token():
    old = "@reboot sleep 5; A=1 SERF_RPC_AUTH=secret polity agent --detach >>log 2>&1\nMAILTO=x\n"
    crontab = Crontab(old)
    assert crontab.entries[0].command.environ == {"SERF_RPC_AUTH": "secret"}
    assert crontab.with_agent(crontab.entries, WORDS) == (
        "@reboot sleep 5; A=1 /bin/polity agent --detach >>log 2>&1\n"
        "* * * * * A=1 /bin/polity agent --detach\nMAILTO=x\n"
    )


def test_an_entry_with_another_schedule_keeps_its_variables_and_redirection():
    crontab = Crontab("*/5 * * * * A=1 polity agent --detach >>log 2>&1 # mine\n")
    assert crontab.with_agent(crontab.entries, WORDS) == (
        "* * * * * A=1 /bin/polity agent --detach >>log 2>&1 # mine\n@reboot A=1 /bin/polity agent --detach\n"
    )


BACKUP = "30 2 * * * backup\n"


@pytest.mark.parametrize("label", ["#Ansible: {}\n", "# Puppet Name: {}\n", "# Chef Name: {}\n"])
def test_a_label_stays_above_its_own_entry_and_goes_with_it(label):
    def labelled(program):
        boot, minute = (f"{schedule} {program} agent --detach\n" for schedule in ("@reboot", "* * * * *"))
        return f"{label.format('a')}{minute}{label.format('b')}{BACKUP}{label.format('c')}{boot}{BACKUP}"

    crontab = Crontab(f"{labelled('polity')}{label.format('d')}*/5 * * * * polity agent --detach\n{BACKUP}")
    assert crontab.with_agent(crontab.entries, WORDS) == labelled("/bin/polity") + BACKUP
    assert crontab.without(crontab.entries) == label.format("b") + BACKUP * 3


def test_a_label_without_a_job_does_not_claim_a_new_entry():
    assert Crontab(f"{BACKUP}#Ansible: gone\n").with_agent([], WORDS) == Crontab(BACKUP).with_agent([], WORDS)


@pytest.mark.parametrize(
    ("above", "remains"),
    [
        ("# Puppet Name: agent\nMAILTO=x\n", "MAILTO=x\n"),
        (f"#Ansible: backup\n{BACKUP}", f"#Ansible: backup\n{BACKUP}"),
        ("#Ansible: off\n#0 0 * * * disabled\n", "#Ansible: off\n#0 0 * * * disabled\n\n"),
        ("# the agent\n", "# the agent\n\n"),
    ],
    ids=["variables", "another job", "a disabled job", "unknown"],
)
def test_a_removal_puts_no_comment_above_another_job(above, remains):
    crontab = Crontab(f"{above}@reboot polity agent --detach\n* * * * * polity agent --detach\n{BACKUP}")
    assert crontab.without(crontab.entries) == remains + BACKUP


@pytest.mark.parametrize(
    "command",
    [
        "polity agent --detach && ~/bin/report",
        ". ~/.env; polity agent --detach",
        "bash -lc 'polity agent --detach'",
        "polity agent --zone $(cat zone) --detach",
        "polity agent --zone $UNKNOWN --detach",
        "polity agent --unknown --detach",
    ],
)
def test_an_entry_that_cannot_be_edited_safely_is_reported(command):
    with pytest.raises(Unfit, match="line 2 of your crontab"):
        Crontab(f"\n@reboot {command}\n")


def test_a_path_survives_the_quoting_of_cron_and_its_shell():
    path = "/srv/it's 50% $HOME; #1"
    text = Crontab("").with_agent([], [*WORDS, "--state-dir", path])
    assert "50\\%" in text
    assert [entry.command.options for entry in Crontab(text).entries] == [{"state_dir": path}] * 2
    with pytest.raises(BadInput):
        Crontab("").with_agent([], [*WORDS, "--state-dir", "/a\n* * * * * b"])


@pytest.fixture
def program(home, monkeypatch):
    """Return a function that makes a script the `crontab` program."""
    monkeypatch.setenv("PATH", str(home))

    def install(script):
        (home / "crontab").write_text(f"#!/bin/sh\n{script}\n")
        os.chmod(home / "crontab", 0o755)

    return install


def test_only_a_missing_crontab_counts_as_empty(program):
    with pytest.raises(CronUnavailable):
        read_crontab()
    program("echo no crontab for ops >&2; exit 1")
    assert read_crontab() == ""
    for script in "exit 1", "echo 'crontabs/ops: fopen: Permission denied' >&2; exit 1", "kill $$":
        program(script)
        with pytest.raises(Unfit, match="failed"):
            read_crontab()


def test_a_crontab_that_has_changed_meanwhile_is_not_overwritten(program, home):
    program('[ "$1" = -l ] && echo changed || : >written')
    with pytest.raises(Unfit, match="just changed"):
        write_crontab("old\n", "new\n")
    assert not (home / "written").exists()


def test_a_write_that_has_no_effect_is_reported(program):
    program('[ "$1" = -l ] && echo old || echo "Read-only file system" >&2')
    with pytest.raises(Unfit, match="cannot be written: Read-only"):
        write_crontab("old\n", "new\n")


def test_a_crontab_with_a_carriage_return_is_not_written_back(program):
    program("exit 99")
    with pytest.raises(Unfit, match="line 2 of your crontab ends with a carriage return"):
        write_crontab("# mine\nSHELL=/bin/bash\\r\n", "new\n")
