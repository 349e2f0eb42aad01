"""Generates and reads Serf's encryption keys.

Serf encrypts with the first key in a list. Error messages never include a key.
"""

import base64
import json
import secrets
import sys
from contextlib import suppress
from pathlib import Path

from polity_cli.errors import BadInput
from polity_cli.serf.config import SerfConfig
from polity_cli.system.shell import unquoted

KEYRING = "/var/lib/serf/keyring"
WHERE = f"To see the key, run `polity init` again on the first node, or read {KEYRING} on any node"
_KEY_BYTES = (16, 24, 32)


def new_key() -> str:
    return base64.b64encode(secrets.token_bytes(32)).decode()


def parse_keys(data: bytes) -> list[str]:
    """Parse one key, or the list of keys in a keyring file. Raises BadInput."""
    if not data.strip():
        raise BadInput(
            "the cluster's key is missing", hint=f"paste it, pipe it in, or use --key-file. {WHERE}"
        )
    try:
        text = unquoted(data.decode("utf-8-sig"))
    except UnicodeDecodeError:
        raise BadInput(
            "the encoding of the cluster's key is not UTF-8", hint="save the key as plain text, in UTF-8"
        ) from None
    with suppress(ValueError, TypeError):
        keys: list[str] = json.loads(text) if text.startswith("[") else [text]
        if keys and all(len(base64.b64decode(key, validate=True)) in _KEY_BYTES for key in keys):
            return keys
    raise BadInput(
        "that is not a valid Serf encryption key, which has 24 to 44 base64 characters", hint=WHERE
    )


def read_keys(path: str) -> list[str]:
    """Read the keys of `--key-file`, where "-" means stdin. Raises BadInput."""
    try:
        return parse_keys(sys.stdin.buffer.read() if path == "-" else Path(path).read_bytes())
    except OSError as error:
        # The path may be the key itself.
        raise BadInput(
            f"cannot read the --key-file: {error.strerror}",
            hint="pass the path of a file that contains the key",
        ) from None


def stored_keys(path: str) -> list[str]:
    """Return the keys in a keyring file; none if the file is missing or damaged."""
    with suppress(OSError, BadInput):
        return parse_keys(Path(path).read_bytes())
    return []


def configured_keys(config: SerfConfig) -> list[str]:
    key = config.text("encrypt_key")
    return [key] if key else stored_keys(config.text("keyring_file"))
