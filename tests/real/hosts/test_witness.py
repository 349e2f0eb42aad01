"""Two servers and a witness, set up and patched with the commands of the manual."""

import json

import pytest

from tests.real.hosts.fixtures import Sites
from tests.real.hosts.hosts import install_unit, wait_for
from tests.real.hosts.page import recipe


@pytest.mark.release
def test_a_service_moves_between_the_servers_while_the_witness_only_votes(new_site: Sites) -> None:
    site = new_site()
    db1, db2, witness = site.hosts
    install_unit(site)
    (((_, init), *joins),) = recipe("Two servers and a witness", "operations/install.md")
    db1.do(f"{init}; cp /var/lib/serf/keyring /run/shared/keyring", timeout_s=90)
    for host, join in joins:
        site[host].do(f"</run/shared/keyring {join}", timeout_s=90)

    def wait_until(holder: str, *waiting: str) -> None:
        def is_so() -> bool:
            who = json.loads(witness.run("polity who web --json").stdout)
            return who.get("holder") == holder and set(waiting) <= set(who["waiting"] or ())

        wait_for(is_so, 60, f"{holder} to hold the role, with the standbys {waiting}")

    service = "systemd-run --unit=web -p Restart=always polity run web --service --lease 5 -- sleep infinity"
    db1.do(service)
    wait_until("db1")
    db2.do(service)
    wait_until("db1", "db2")

    witness.do("polity drain")
    refused = db1.run("polity drain --timeout 1")
    assert refused.returncode == 3
    assert "db3 is drained" in refused.stderr
    witness.do("polity undrain")

    db1.do("polity drain")
    wait_until("db2")
    db1.do("polity undrain")
    wait_until("db2", "db1")

    site.pull_plug(db2)
    wait_until("db1")
