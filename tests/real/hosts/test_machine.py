"""The faults that test hosts simulate are as severe as the recipe tests assume."""

import socket

import pytest

from tests.real.hosts.fixtures import Sites
from tests.real.hosts.hosts import wait_for

UNIT = """[Service]
ExecStart=python3 -m http.server 80
ExecStartPost=sh -c 'echo started >>/var/log/life'
ExecStopPost=sh -c 'echo stopped >>/var/log/life'
[Install]
WantedBy=multi-user.target
"""


@pytest.mark.release
def test_a_power_loss_gives_no_warning_and_only_the_disk_survives_it(new_site: Sites) -> None:
    site = new_site()
    host = site["db1"]

    def connect() -> socket.socket:
        with site.client.inside():
            return socket.create_connection((host.address, 80), timeout=0.3)

    def answers() -> bool:
        try:
            connect().close()
        except OSError:
            return False
        return True

    host.install("/etc/systemd/system/web.service", UNIT)
    host.do("systemctl enable --now web; touch /run/old; ip address add 10.0.0.99/32 dev eth0")
    wait_for(answers, 30, "the server to answer")
    for keep_carrier in (False, True):
        site.cut(host, keep_carrier=keep_carrier)
        assert not answers()
        assert host.read("/sys/class/net/eth0/carrier") == f"{keep_carrier:d}\n"
        site.heal(host)
        wait_for(answers, 30, "the link to work again")
    with connect() as connection:
        site.pull_plug(host)
        with pytest.raises(TimeoutError):
            connection.recv(1)
    site.plug_in(host)
    wait_for(answers, 30, "the enabled unit to start", seen=host.log)
    assert host.read("/var/log/life") == "started\nstarted\n"
    assert "10.0.0.99" not in host.do("test ! -e /run/old; ip address")
