"""`polity job add` without systemd suggests no root cron line for a file that its user can replace."""

import os
import pwd

import pytest

from polity_cli.cli.jobs import add
from polity_cli.core.config.settings import Settings
from polity_cli.roles.run.slots.time_zone import zone_name
from polity_cli.services.jobs import crontab
from polity_cli.services.jobs.definition import JobDefinition
from polity_cli.services.jobs.schedule import Schedule

USER = pwd.getpwuid(os.geteuid() or 65534)


@pytest.mark.parametrize(
    ("polity", "argv", "user"),
    [
        ("/bin/true", ["true"], "root"),
        ("{home}/program", ["true"], USER.pw_name),
        ("/bin/true", ["{home}/program"], USER.pw_name),
        ("/bin/true", ["{home}/link"], USER.pw_name),
        ("/bin/true", ["sh", "-c", "date;{home}/program"], USER.pw_name),
    ],
)
def test_the_cron_line_runs_as_the_user_who_can_replace_a_program(monkeypatch, tmp_path, polity, argv, user):
    (tmp_path / "program").touch(0o555)
    (tmp_path / "link").symlink_to("/bin/true")
    os.chown(tmp_path, USER.pw_uid, -1)
    words = tuple(word.format(home=tmp_path) for word in argv)
    job = JobDefinition("report", words, Schedule("@daily", zone_name()), {})
    with monkeypatch.context() as patch:
        patch.setattr(os, "geteuid", lambda: USER.pw_uid)
        patch.setattr(os, "access", lambda path, mode: mode != os.W_OK)
        patch.setattr(crontab, "__file__", "/bin/true")
        patch.setattr(crontab.sys, "executable", "/bin/true")
        patch.setattr(add, "own_program", lambda: [polity.format(home=tmp_path)])
        answer = add._crontab_answer(job, Settings("", None, "", "polity", None), dry_run=True)
    assert answer.data["crontab"].split()[5] == user
