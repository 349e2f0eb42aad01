"""The manual's pages and the hints work if an ordinary user runs a detached agent, as in the README."""

import json
import re
import shlex

import pytest

from tests.real.hosts.hosts import wait_for
from tests.real.hosts.users_serf import HOME, SERF_ENV, add_user, as_ops, start_serf
from tests.support.pages import blocks

pytestmark = pytest.mark.slow
OWN_FILE = f"{HOME}/.config/polity/polity.toml"
DETACH = "polity agent --vote --detach"


@pytest.fixture
def host(site_of):
    (host,) = site_of(1).hosts
    add_user(host)
    start_serf(host)
    save_settings = blocks("guides/handlers", "sh")[0].replace('"root"', '"ops"')
    host.do(as_ops(f"export {SERF_ENV}\n{save_settings}"))
    host.do(as_ops(f"{DETACH}; polity found --expect 1 --wait; polity elect primary"))
    return host


def problems(host, command):
    findings = json.loads(host.run(command).stdout)["findings"]
    return {finding["check"]: finding for finding in findings if finding["level"] != "ok"}


def test_the_guides_settings_take_effect_with_a_reload(host):
    doctor = as_ops("polity doctor --json")
    assert "reload" not in problems(host, doctor)
    tables = [
        re.sub("url_file = .*", 'exec = "cat >>~/notes"', blocks("operations/notifications", "toml")[0]),
        blocks("operations/http", "toml")[0].replace("10.0.0.2", host.address),
        blocks("guides/watching", "toml")[0].replace("logger --", ">>~/changes echo"),
    ]
    host.do(as_ops(f"printf %s {shlex.join(tables)} >>{OWN_FILE}"))
    assert problems(host, doctor)["reload"]["advice"] == "run `polity agent --reload`"

    for command in re.findall(r"(?m)^\$ (.*)", blocks("operations/notifications", "console")[0]):
        host.do(as_ops(command))
    assert problems(host, doctor).keys().isdisjoint({"reload", "notify"})
    assert "test" in host.do(f"cat {HOME}/notes").lower()
    get = f"from urllib.request import urlopen; print(urlopen('http://{host.address}:7380/metrics').read())"
    assert "polity_has_quorum" in host.do(as_ops(f"/opt/polity/bin/python -c {shlex.quote(get)}"))
    wait_for(lambda: "primary: db1" in host.run(f"cat {HOME}/changes").stdout, 30, "the watcher")


def test_the_systems_file_leaves_the_users_settings_in_effect(host):
    host.install("/etc/polity/polity.toml", '[roles.b]\nonly_if = "false"\n')
    assert host.run(as_ops("polity elect a --quiet")).returncode == 0
    assert host.run(as_ops("polity elect b --quiet")).returncode == 3
    found = problems(host, as_ops("polity doctor --json"))
    assert found["reload"]["text"].startswith("/etc/polity/polity.toml has changed")
    assert "ignored file" not in found


def test_other_users_are_kept_out_of_the_agents_files(host):
    as_root = f"env {SERF_ENV} polity"
    as_nobody = f"setpriv --reuid nobody --regid nogroup --clear-groups env HOME=/nonexistent {as_root}"
    for polity in as_root, as_nobody:
        found = problems(host, f"{polity} doctor --json")
        assert found.keys().isdisjoint({"state directory", "ledger", "memory", "voter"}), found
    assert "run this command as ops" in host.run(f"{as_root} notify test").stderr
    assert "belongs to another user" in host.run(f"{as_nobody} agent --reload").stderr
    assert "(user ops)" in host.do(f"{as_root} agent --reload")
    assert "polity agent --install" in host.run(as_ops("polity upgrade")).stderr
    assert host.do(f"find {HOME} -user root") == ""
