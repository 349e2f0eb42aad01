"""The procedures for changing nodes in docs/operations/nodes.md work as written."""

import json

import pytest

from polity_cli.devcluster import wait_for
from tests.real.hosts.fixtures import Sites
from tests.real.hosts.hosts import SERF, on_all, set_up, wait_until_together
from tests.real.hosts.machine import Site
from tests.real.hosts.page import recipe


def follow(site: Site, block: list[tuple[str, str]]) -> None:
    """Runs the lines of a block; those of one host in one shell."""
    hosts = dict.fromkeys(host for host, _ in block)
    for host in hosts:
        script = "\n".join(line for name, line in block if name == host)
        on_all(site, script) if host == "" else site[host].do(script)


def voters(site: Site) -> dict[str, tuple[str, bool]]:
    """Each enrolled node with its voter's id, and whether it answers."""
    shown = json.loads(site["db1"].do("polity voters --json"))["voters"]
    return {row["node"]: (row["voter"], row["answers"]) for row in shown if row["enrolled"]}


def wait_for_voters(site: Site, *names: str) -> dict[str, tuple[str, bool]]:
    """Waits until exactly these are enrolled, and answer."""
    found: dict[str, tuple[str, bool]] = {}

    def answer() -> bool:
        found.clear()
        found.update(voters(site))
        return found.keys() == set(names) and all(answers for _, answers in found.values())

    wait_for(answer, 60, f"the voters {', '.join(names)}", seen=lambda: str(found))
    return found


@pytest.mark.release
def test_the_documented_procedures_for_changing_nodes_work(new_site: Sites) -> None:
    site = new_site()
    db1, _, db3 = site.hosts
    set_up(site)
    first = wait_for_voters(site, "db1", "db2", "db3")

    (rotate,) = recipe("Rotating the encryption key")
    (before,) = json.loads(db1.read("/var/lib/serf/keyring"))
    follow(site, rotate)
    (key,) = json.loads(db3.read("/var/lib/serf/keyring"))
    assert key != before
    assert db1.do(f"{SERF} keys -list").count("[3/3]") == 1

    (move,) = recipe("Changing the IP address")
    db3.do("ip address add 10.0.0.13/24 dev eth0")
    follow(site, move)
    wait_until_together(site)
    assert "10.0.0.13:7946" in db1.do(f"{SERF} members")
    assert wait_for_voters(site, "db1", "db2", "db3") == first

    recall, (join,) = recipe("Replacing the system disk")
    db3.do("polity elect primary")
    db3.do("systemctl stop polity serf; mv /var/lib/serf/keyring /run/key")
    db3.do("rm -rf /var/lib/polity /var/lib/serf /etc/serf/*")
    follow(site, recall)
    db3.do(f"{join[1]} </run/key")
    second = wait_for_voters(site, "db1", "db2", "db3")
    assert db3.do("polity elect primary") == "db3 holds primary (term 3)\n"
    assert [name for name in first if first[name] != second[name]] == ["db3"]

    (rename,) = recipe("Renaming a node")
    follow(site, rename)
    wait_for_voters(site, "db1", "db2", "db6")

    (retire,) = recipe("Retiring a node")
    # The host db3 now has the node name db6.
    follow(site, [(host, line.replace("db3", "db6")) for host, line in retire])
    wait_for_voters(site, "db1", "db2")

    _, remove = recipe("Removing polity")  # test_debian.py removes the package
    follow(site, remove)
    for host in site.hosts:
        assert host.run("command -v polity || ls /var/lib/polity /etc/serf/polity.json").stdout == ""
        assert host.property("serf", "MainPID") == "0"
