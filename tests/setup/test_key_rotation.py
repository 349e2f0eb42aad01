"""`polity rotate-key` on real Serf agents."""

import json

import pytest

from polity_cli import Polity
from polity_cli.devcluster import wait_for
from polity_cli.setup.keys import new_key
from tests.real.cluster.commands import NO, ask, ok
from tests.support.shapes import mismatches

pytestmark = pytest.mark.slow


def keys_of(node):
    with node.serf() as serf:
        return dict(serf.list_keys().keys)


def test_a_rotation_leaves_one_new_key_and_waits_for_absent_nodes(cluster, tmp_path):
    old, left_over = new_key(), new_key()
    (keyring := tmp_path / "keyring").write_text(json.dumps([old, left_over]))
    n1, n2, n3 = cluster(3, voters="agent", serf_config={"keyring_file": str(keyring)}).nodes
    answer = ok(ask(n1, "rotate-key"))
    assert (answer.data["nodes"], mismatches(answer.data)) == (3, [])
    ((key, count),) = keys_of(n2).items()
    assert (key in (old, left_over), key in json.dumps(answer.data), count) == (False, False, 3)

    with n3.serf() as serf:
        serf.leave()
    with n1.serf() as serf:
        wait_for(lambda: any(it.status == "left" for it in serf.members()), 60, "n3 to leave")
    assert "would miss it: n3" in ask(n1, "rotate-key").data["error"]
    assert key in keys_of(n1)
    ok(ask(n1, "rotate-key", "--force"))
    assert key not in keys_of(n1)


def test_a_second_rotation_changes_nothing_while_one_is_running(cluster, tmp_path):
    (keyring := tmp_path / "keyring").write_text(json.dumps([old := new_key()]))
    n1, n2, _ = cluster(3, voters="agent", serf_config={"keyring_file": str(keyring)}).nodes
    with Polity(rpc_addr=n1.rpc_addr, state_dir=n1.state_dir) as first, first.hold("polity-rotate-key"):
        for node in (n1, n2):
            answer = ask(node, "rotate-key")
            assert (answer.code, list(keys_of(node))) == (NO, [old])
            assert "another `polity rotate-key` is running" in answer.data["error"]
    ok(ask(n2, "rotate-key"))


@pytest.mark.parametrize(
    ("config", "words"),
    [({}, "no encryption key"), ({"encrypt_key": new_key()}, "a restart would bring back")],
    ids=["none", "fixed"],
)
def test_a_serf_without_a_keyring_file_is_refused(cluster, config, words):
    (node,) = cluster(1, voters="agent", serf_config=config).nodes
    assert words in ask(node, "rotate-key").data["error"]
