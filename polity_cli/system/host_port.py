"""Splits a network address into its host and its port."""


def split_port(address: str) -> tuple[str, str]:
    """Return the host without brackets, and the port or "". Neither is validated.

    An IPv6 address has a port only if it is in brackets.
    """
    if address.startswith("["):
        host, bracket, port = address[1:].partition("]:")
        return (host, port) if bracket else (address[1:].removesuffix("]"), "")
    if address.count(":") != 1:
        return address, ""
    host, _, port = address.partition(":")
    return host, port
