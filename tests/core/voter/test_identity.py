"""Which changes identify a machine as a clone, and that a clone does not act as its original."""

import os

import pytest

from polity_cli.core.client.client import open_session
from polity_cli.core.config.settings import load
from polity_cli.core.voter.identity import Identity
from polity_cli.errors import Unfit
from tests.core.voter.marks import hardware as hardware

NEW_ID = {"machine_id": "b" * 32}
NEW_INTERFACE = {"card": "52:54:00:00:00:02"}


@pytest.fixture
def db3(tmp_path, hardware):
    identity = Identity(str(tmp_path), "polity", "db3")
    identity.follow()
    return identity


@pytest.mark.parametrize(
    ("change", "words"), [(NEW_ID, "a different machine ID"), (NEW_INTERFACE, "different network interfaces")]
)
def test_a_new_host_name_and_one_more_changed_identifier_mean_a_clone_until_claimed(
    db3, hardware, change, words
):
    hardware(host="db4", **change)
    for _ in range(2):
        with pytest.raises(Unfit, match=f"a copy of db3: it is called db4, and has {words}"):
            db3.follow()
    db3.claim()
    db3.follow()


@pytest.mark.parametrize(
    "boots",
    [
        pytest.param([{"host": "new"}, NEW_ID, NEW_INTERFACE], id="renamed, and later repaired"),
        pytest.param([NEW_INTERFACE, NEW_ID, {"host": "new"}], id="repaired, and later renamed"),
        pytest.param([{"host": "DB3.example.org", **NEW_ID, **NEW_INTERFACE}], id="rescued"),
        pytest.param([{"host": "new"}, {"host": "db3", **NEW_ID}], id="rescued under the node's name"),
        pytest.param([{"host": "new", "machine_id": ""}], id="without a machine id"),
        pytest.param([{"host": "new", "machine_id": "uninitialized"}], id="first boot"),
        pytest.param([{"host": "new", "card": None}], id="the card comes late"),
        pytest.param([{"host": "new", **NEW_INTERFACE, "is_random": True}], id="random MAC address"),
    ],
)
def test_a_machine_keeps_its_identity_through_ordinary_changes(db3, hardware, boots):
    for change in boots:
        hardware(**change)
        db3.follow()
        assert db3.copy_error() is None


@pytest.mark.parametrize("mounted", ["hostname", "machine-id"])
def test_temporary_container_identifiers_are_ignored(db3, hardware, mounted):
    hardware(host="3f2a9c", **NEW_ID)
    assert db3.copy_error() is not None
    hardware(mounted=mounted)
    assert db3.copy_error() is None


def test_a_damaged_identity_file_is_rewritten(db3, hardware):
    with open(db3.path, "wb") as file:
        file.write(b"host=\xff\n\0")
    db3.follow()
    hardware(host="db4", **NEW_ID)
    assert db3.copy_error() is not None


def test_no_session_opens_on_a_clone(cluster, hardware):
    (n1,) = cluster(1, voters="none").nodes
    n1.state_dir.mkdir(exist_ok=True)
    Identity(str(n1.state_dir), "polity", "n1").follow()
    settings = load(rpc_addr=n1.rpc_addr, state_dir=str(n1.state_dir), config=os.devnull, environ={})
    with open_session(settings):
        hardware(host="db4", **NEW_ID)
    with pytest.raises(Unfit, match="a copy of n1"), open_session(settings):
        pass
