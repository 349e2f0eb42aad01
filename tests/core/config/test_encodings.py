"""A UTF-8 file reads the same from every editor, and any other encoding is named as the cause."""

import os

import pytest

from polity_cli.core.config import settings
from polity_cli.errors import BadConfiguration, BadInput
from polity_cli.monitoring.notify.channel import read_url
from polity_cli.roles.watch.sinks import DeliveryFailed
from polity_cli.setup.keys import new_key, read_keys

TEXT = 'namespace = "team"\n[roles."café"]\npriority = 2\n'


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_byte_order_mark_and_crlf_change_nothing(tmp_path, encoding, newline):
    def saved(name, text):
        (tmp_path / name).write_text(text, encoding=encoding, newline=newline)
        return str(tmp_path / name)

    loaded = settings.load(config=saved("config", TEXT), rpc_auth_file=saved("token", "abc\n"), environ={})
    assert (loaded.namespace, loaded.rpc_auth) == ("team", "abc")
    assert [(policy.role, policy.priority) for policy in loaded.roles] == [("café", 2)]
    assert read_url(saved("url", "https://example.org/a\n")) == "https://example.org/a"
    key = new_key()
    assert read_keys(saved("key", f"{key}\n")) == [key]


@pytest.mark.parametrize(("encoding", "line"), [("latin-1", 2), ("utf-16", 1), ("utf-32", 1)])
def test_a_configuration_in_another_encoding_is_reported_with_its_line(tmp_path, encoding, line):
    (tmp_path / "config").write_text(TEXT, encoding=encoding)
    with pytest.raises(BadConfiguration, match=f"the encoding of line {line} is not UTF-8") as caught:
        settings.load(config=str(tmp_path / "config"), environ={})
    assert "in UTF-8" in caught.value.hint


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le"])
def test_a_token_or_url_in_another_encoding_is_refused(tmp_path, encoding):
    path = tmp_path / "saved"
    path.write_text("https://example.org/a", encoding=encoding)
    with pytest.raises(BadConfiguration, match="not UTF-8"):
        settings.load(rpc_auth_file=str(path), config=os.devnull, environ={})
    with pytest.raises(DeliveryFailed, match="not UTF-8"):
        read_url(str(path))


def test_a_key_in_another_encoding_is_refused(tmp_path):
    (tmp_path / "key").write_text(new_key(), encoding="utf-16")
    with pytest.raises(BadInput, match="not UTF-8"):
        read_keys(str(tmp_path / "key"))
