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


@pytest.fixture
def start(cluster, tmp_path):
    """Starts nodes that have a keyring_file with these keys."""

    def nodes(count, keys, token="secret"):
        (keyring := tmp_path / "keyring").write_text(json.dumps(keys))
        return cluster(
            count, voters="agent", rpc_auth=token, serf_config={"keyring_file": str(keyring)}
        ).nodes

    return nodes


def configure(node, **settings):
    path = node.folder / "serf.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | settings))


def refusal(node, *options):
    return ask(node, "rotate-key", *options).data["error"]


def test_a_rotation_leaves_one_new_key_and_waits_for_absent_nodes(start, tmp_path):
    old, left_over = new_key(), new_key()
    n1, n2, n3 = start(3, [old, left_over])
    answer = ok(ask(n1, "rotate-key"))
    assert (answer.data["nodes"], mismatches(answer.data)) == (3, [])
    assert answer.data["keyring"] == str(tmp_path / "keyring")
    ((key, count),) = keys_of(n2).items()
    assert (key in (old, left_over), key in json.dumps(answer.data), count) == (False, False, 3)

    with n3.serf() as serf:
        serf.leave()
    wait_for(lambda: n1.members()["n3"] == "left", 60, "n3 to leave")
    assert "would miss it: n3" in refusal(n1)
    with n1.serf() as serf:
        serf.force_leave("n3", prune=True)
    wait_for(lambda: "n3" not in n1.members() | n2.members(), 60, "Serf to forget the voter")
    assert "would miss it: n3" in refusal(n1, "--allow-unverified")
    assert key in keys_of(n1)
    ok(ask(n1, "rotate-key", "--force"))
    assert key not in keys_of(n1)


def test_a_member_that_only_another_node_remembers_is_down_too(start):
    n1, n2, n3 = start(3, [new_key()])  # no cluster is bootstrapped, so the voter list cannot help
    n3.kill()
    wait_for(lambda: n2.members()["n3"] == "failed", 60, "n3 to fail")
    n1.kill()
    n1.start()
    wait_for(lambda: n1.members() == {"n1": "alive", "n2": "alive"}, 60, "n1 to return")
    wait_for(lambda: "would miss it: n3" in refusal(n1), 60, "n2 to answer")


def test_no_option_accepts_a_node_that_would_not_save_the_key(start, tmp_path):
    n1, _, n3 = start(3, [old := new_key()])
    ok(ask(n1, "found"))
    configure(n3, keyring_file="", encrypt_key=old)
    n3.kill()
    n3.start()
    wait_for(lambda: "encrypt_key on these nodes: n3" in refusal(n1), 60, "n3 to answer")
    assert "encrypt_key on these nodes: n3" in refusal(n1, "--force", "--allow-unverified")

    (keyring := tmp_path / "new").write_text(json.dumps([old]))
    configure(n3, keyring_file=str(keyring), encrypt_key="")  # but Serf is not restarted
    assert refusal(n1, "--force", "--allow-unverified").endswith("of its configuration on these nodes: n3")
    assert list(keys_of(n1)) == [old]


def test_open_and_unchecked_nodes_need_their_own_option(start):
    n1, _, n3 = start(3, [old := new_key()], token=None)
    ok(ask(n1, "found"))
    n3.kill_voter()
    answer = ask(n1, "rotate-key", "--force").data
    said = answer["error"]
    assert ("no RPC token: n1, n2;" in said, said.endswith("would save it: n3")) == (True, True), said
    assert "while its `polity agent` is running" in answer["hint"]
    assert list(keys_of(n1)) == [old]
    ok(ask(n1, "rotate-key", "--allow-unverified"))
    assert old not in keys_of(n3)


def test_a_second_rotation_changes_nothing_while_one_is_running(start, monkeypatch):
    monkeypatch.setenv("SERF_RPC_AUTH", "secret")
    n1, n2, _ = start(3, [old := new_key()])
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
