"""Files mean the same, whichever editor has saved them."""

import codecs
import os

import pytest

from polity_cli.core.config import settings
from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.roles.watch.webhook import read_secrets

TEXT = 'namespace = "team"\n[roles."café"]\npriority = 2\n'
ENCODINGS = {
    "as written": lambda text: text.encode(),
    "byte-order mark": lambda text: codecs.BOM_UTF8 + text.encode(),
    "UTF-16, little-endian": lambda text: codecs.BOM_UTF16_LE + text.encode("utf-16-le"),
    "UTF-16, big-endian": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "old Mac": lambda text: text.replace("\n", "\r").encode(),
}


encodings = pytest.mark.parametrize("encode", ENCODINGS.values(), ids=ENCODINGS)


@encodings
def test_every_usual_encoding_gives_the_same_settings(tmp_path, encode):
    (tmp_path / "token").write_bytes(encode('"from serf\'s configuration"\n'))
    (tmp_path / "polity.toml").write_bytes(encode(f"# of this node\n{TEXT}"))
    loaded = settings.load(
        config=str(tmp_path / "polity.toml"), rpc_auth_file=str(tmp_path / "token"), environ={}
    )
    assert (loaded.namespace, loaded.rpc_auth) == ("team", "from serf's configuration")
    assert [(policy.role, policy.priority) for policy in loaded.roles] == [("café", 2)]


@encodings
def test_a_secret_is_the_same_in_every_usual_encoding(tmp_path, encode):
    (tmp_path / "secret").write_bytes(encode("0123456789abcdef\n"))
    assert read_secrets(str(tmp_path / "secret"))[0] == b"0123456789abcdef"


def test_rich_text_is_refused(tmp_path):
    """An editor on a Mac saves this if nobody asks for plain text."""
    path = tmp_path / "saved"
    path.write_text("{\\rtf1\\ansi\n\\f0 0123456789abcdef}")
    with pytest.raises(BadConfiguration, match="line 1") as caught:
        settings.load(config=str(path), environ={})
    assert "plain text" in caught.value.hint
    with pytest.raises(BadConfiguration, match="Rich Text"):
        settings.load(rpc_auth_file=str(path), config=os.devnull, environ={})
    with pytest.raises(BadInput, match="Rich Text"):
        read_secrets(str(path))
