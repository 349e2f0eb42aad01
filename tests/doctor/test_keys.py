"""`polity doctor` during an incomplete key rotation."""

import base64
import json

import pytest

from polity_cli.devcluster import wait_for
from polity_cli.doctor.keys import check_keys
from tests.doctor.on_nodes import TIMEOUT_S, found
from tests.real.cluster.commands import ask, wait_until_gossiped
from tests.support.clusters import ClusterFactory


@pytest.mark.slow
def test_an_incomplete_key_rotation_is_reported_without_showing_the_key(cluster: ClusterFactory) -> None:
    old, new = (base64.b64encode(letter * 16).decode() for letter in (b"o", b"n"))
    made = cluster(2, voters="agent", serf_config={"encrypt_key": old})
    n1, n2 = made.nodes

    def wait_for_keys(level: str, words: str) -> None:
        def is_said() -> bool:
            answer = ask(n1, "doctor")
            assert not any(key[:8] in json.dumps(answer.data) for key in (old, new))
            keys = found(answer, "keys")
            return keys["level"] == level and words in keys["text"] + keys["advice"]

        wait_for(is_said, TIMEOUT_S, f"the doctor to say {words!r}")

    wait_for_keys("ok", "one key")
    with n1.serf() as serf:
        serf.install_key(new)
    wait_for_keys("warn", "on all nodes")
    wait_until_gossiped(made)  # or the restarted node may be told again to install the key
    n2.restart()  # without a keyring file it forgets the new key
    made.wait_converged()
    wait_for_keys("warn", "some nodes do not have")
    # Serf calls n2 failed after some seconds, and the doctor's other checks may take longer than that.
    with n1.serf() as serf:
        n2.pause_serf()
        (finding,) = check_keys(serf)
    assert (finding.level, "not compared" in finding.text) == ("ok", True), finding
    wait_for_keys("warn", "on all nodes")
