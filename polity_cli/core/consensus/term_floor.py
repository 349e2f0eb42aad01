"""Stores in the ID of a rescued cluster how far its terms have jumped: the *floor*.

The next rescue must jump beyond that floor, even if only spares or new nodes survive. Such a node has no
registers, but it knows the cluster ID, whatever its version.

The ID consists of four random bytes, the floor as a decimal exponent (4 bits) and a mantissa (12 bits), and a
fixed suffix. If a random ID happens to look like this, a rescue only jumps further than necessary.
"""

_SUFFIX = b"\xa7r"
_RANDOM_BYTES = 4
_MANTISSAS = 2**12
_MAX_EXPONENT = 12
"""Keeps terms below 2**53, the limit for exact numbers in most JSON parsers."""


def cluster_id_with(floor: int, random_id: bytes) -> bytes:
    """Return a cluster ID whose floor is even, like the term of any vacancy, and at least `floor`.

    The floor stops rising at about 4 * 10**15, which takes 4,000 rescues with the largest jump.
    """
    floor += floor % 2
    for exponent in range(_MAX_EXPONENT + 1):
        mantissa, remainder = divmod(floor, 10**exponent)
        if remainder:
            mantissa += 1
        if mantissa < _MANTISSAS:
            number: int = exponent * _MANTISSAS + mantissa
            return random_id[:_RANDOM_BYTES] + number.to_bytes(2) + _SUFFIX
    return cluster_id_with((_MANTISSAS - 1) * 10**_MAX_EXPONENT, random_id)


def floor_of(cluster_id: bytes) -> int:
    """Return the floor of a cluster, or 0 if it has none."""
    exponent, mantissa = divmod(int.from_bytes(cluster_id[_RANDOM_BYTES : -len(_SUFFIX)]), _MANTISSAS)
    if not cluster_id.endswith(_SUFFIX) or exponent > _MAX_EXPONENT:
        return 0
    return int(mantissa * 10**exponent)
