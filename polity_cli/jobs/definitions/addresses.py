"""Validates the addresses of --mail-to, which become a header of a mail and arguments of sendmail."""

import re

from polity_cli.errors import BadInput

_ADDRESS = re.compile(r"\w[\w.+=%@-]{0,253}", re.ASCII)


def is_address(text: str) -> bool:
    return bool(_ADDRESS.fullmatch(text))


def addresses_in(text: str) -> list[str]:
    """Split a list at its commas. Raises BadInput."""
    addresses = [address.strip(" ") for address in text.split(",")] if text else []
    if not all(map(is_address, addresses)):
        raise BadInput(
            f"cannot mail to {text!r}, which is not a list of plain addresses",
            hint="write users or addresses such as ops,team@example.com, without names, quotes or comments",
        )
    return addresses
