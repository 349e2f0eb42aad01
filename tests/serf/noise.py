"""Random values that resemble those of Serf's RPC, and bytes that arrive in random pieces."""

from itertools import pairwise

from hypothesis import strategies as st

KEYS = [
    *(
        "Seq",
        "Error",
        "Num",
        "Members",
        "Messages",
        "Keys",
        "NumNodes",
        "NumResp",
        "NumErr",
        "Coord",
        "Ok",
        "Vec",
    ),
    *("Adjustment", "Height", "Event", "ID", "Name", "LTime", "Payload", "Coalesce", "Log", "Type", "From"),
    *("Addr", "Port", "Tags", "Status", "ProtocolMin", "ProtocolMax", "ProtocolCur"),
    *("DelegateMin", "DelegateMax", "DelegateCur"),
]
WORDS = ["", "n1", "user", "query", "member-join", "ack", "response", "done", "alive"]

leaves = (
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats()
    | st.sampled_from(WORDS)
    | st.text(max_size=5)
    | st.binary(max_size=20)
    | st.sampled_from([b"\x7f\0\0\1", b"\0" * 16])
)
values = st.recursive(
    leaves,
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.dictionaries(st.sampled_from(KEYS) | st.text(max_size=3), inner, max_size=12)
        | st.dictionaries(st.sampled_from(KEYS), inner, min_size=3)
    ),
    max_leaves=25,
)


def cut(data, places):
    edges = sorted({0, len(data), *(place % (len(data) + 1) for place in places)})
    for start, end in pairwise(edges):
        yield data[start:end]
