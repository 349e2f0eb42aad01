"""Splits a network address into its host and its port."""


def split_port(address: str, *, has_port: bool = False) -> tuple[str, str]:
    """Return the host without brackets, and the port or "". Neither is validated.

    An IPv6 address has a port only if it is in brackets, or if the caller knows that it `has_port`.
    """
    if address.startswith("["):
        host, bracket, port = address[1:].partition("]:")
        return (host, port) if bracket else (address[1:].removesuffix("]"), "")
    if address.count(":") != 1 and not has_port:
        return address, ""
    host, _, port = address.rpartition(":")
    return host, port
