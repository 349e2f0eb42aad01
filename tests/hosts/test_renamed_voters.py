"""`polity init` and `polity join` with new node names, on hosts with systemd."""

import re

import pytest

from tests.hosts.hosts import install_unit
from tests.hosts.test_setup import JOIN, answer, quorum, refusal

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
INIT = "polity init && cp /var/lib/serf/keyring /run/shared/key"
SETTINGS = "cat /etc/serf/*; ls /var/lib/polity/*.machine; systemctl show -p MainPID serf polity"


@pytest.fixture
def hosts(site_of):
    site = site_of(3)
    install_unit(site)
    for host, command in zip(site.hosts, (INIT, JOIN, JOIN), strict=True):
        host.do(command, timeout_s=90)
    return site.hosts


def last_command(message):
    return re.findall(r"`(.*?)`", " ".join(message.split()))[-1]


def test_a_voter_is_renamed_only_while_the_quorum_can_do_without_it(hosts):
    db1, db2, db3 = hosts
    assert answer(db3, f"{JOIN} --name db6")["outcome"] == "ready"
    for host, command in ((db1, "polity init"), (db2, JOIN)):
        before = host.do(SETTINGS)
        for option in ("--dry-run", ""):
            said = refusal(host, f"{command} --name other {option}", 8)
            assert f"refusing to rename {host.name} to other" in said
        assert host.do(SETTINGS) == before
    assert "refusing to rename" in refusal(db2, f"{JOIN} --name db3 --dry-run", 8)  # not a name that it had
    db3.do(f"{JOIN} --name db3 --dry-run")
    db3.do("polity init --dry-run")  # beside the ledger of db3

    db2.do(last_command(said))
    assert quorum(db1) == (2, ["db1", "db2", "db6"])
    assert db1.run("polity init --name other --dry-run").stderr == ""
    db1.do("systemctl stop polity serf")
    unasked = db1.run("polity init --name other --dry-run")
    assert (unasked.returncode, "could not ask the voters" in unasked.stderr) == (0, True), unasked


@pytest.mark.release
def test_the_only_voter_keeps_its_name(site_of):
    site = site_of(1)
    install_unit(site)
    site["db1"].do("polity init --expect 1")
    assert "`polity join` on more machines" in refusal(site["db1"], "polity init --name other", 8)


@pytest.mark.parametrize("way", ["start again", pytest.param("old names", marks=pytest.mark.release)])
def test_init_refuses_beside_a_former_ledger_and_its_hint_works(hosts, way):
    db1 = hosts[0]
    db1.do("polity elect primary")
    for host in hosts:
        host.do(f"systemctl disable --now polity serf; rm /etc/serf/polity*.json; hostname new-{host.name}")
    for option in ("--dry-run", ""):
        said = refusal(db1, f"polity init {option}", 8)
        assert "polity@db1.ledger belongs to a cluster" in " ".join(said.split())
    assert db1.do("ls /etc/serf") == ""
    db1.do("polity init --expect 1 --dry-run")

    if way == "old names":
        db1.run("polity init --name db1 --timeout 5")  # it has no quorum yet
        for host in hosts[1:]:
            host.do(f"{JOIN} --name {host.name}", timeout_s=90)
        assert answer(db1, "polity who primary")["holder"] == "db1"
    else:
        db1.do(last_command(said))
        # The other hosts keep their ledgers, so the agent of the first one bootstraps.
        for host, command in zip(hosts, (INIT, JOIN, JOIN), strict=True):
            host.do(command, timeout_s=90)
        assert quorum(db1) == (2, ["new-db1", "new-db2", "new-db3"])
