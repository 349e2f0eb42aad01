"""The first line of an HTTP request."""

from __future__ import annotations

import pytest

from polity_cli.http.request import BadRequest, Request, parse


@pytest.mark.parametrize(
    ("target", "parts"),
    [
        (b"/?a=b", ("/", "/", "")),
        (b"http://here", ("/", "/", "")),
        (b"HTTPS://here:1/role/a?b", ("/role/a", "/role/", "a")),
        (b"/role/a+b%3F", ("/role/a+b%3F", "/role/", "a+b?")),
        (b"/role/\xc3\xa9", ("/role/\xc3\xa9", "/role/", "é")),
    ],
)
def test_a_target_has_a_path_a_folder_and_a_decoded_name(target, parts):
    assert parse(b"GET %s HTTP/1.0\r\nHost: a b" % target) == Request("GET", *parts)


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b"PRI * HTTP/2.0", "not that of an HTTP/1.1 request"),
        (b"GET  HTTP/1.1", "not that of an HTTP/1.1 request"),
        (b"GET http://[here HTTP/1.1", "the address is not valid"),
        (b"GET /role/%ff HTTP/1.1", "the path is not in UTF-8"),
    ],
)
def test_a_malformed_line_is_a_bad_request(line, reason):
    with pytest.raises(BadRequest, match=reason) as caught:
        parse(line)
    assert caught.value.status == 400
