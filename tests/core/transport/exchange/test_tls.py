"""The certificates of agents."""

import shutil
import ssl
from contextlib import suppress

import pytest

from polity_cli.core.transport.exchange.tls import client_context, fingerprint, server_context
from polity_cli.errors import Unfit


def certificate_of(server, client):
    """Shake hands in memory, and return the certificate that the client sees."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = client.wrap_bio(back, there), server.wrap_bio(there, back, server_side=True)
    for end in 3 * ends:
        with suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return ends[0].getpeercert(binary_form=True)


def test_each_start_creates_a_new_certificate_identified_by_its_fingerprint():
    (first, named), (second, _) = server_context(), server_context()
    assert fingerprint(certificate_of(first, client_context())) == named
    assert fingerprint(certificate_of(second, client_context())) != named


def test_a_client_with_an_older_version_of_tls_is_refused():
    client = client_context()
    client.minimum_version = client.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError, match="PROTOCOL"):
        certificate_of(server_context()[0], client)


def test_an_openssl_that_takes_a_dash_for_a_file_name_leaves_no_key_on_disk(tmp_path, monkeypatch):
    """LibreSSL opens the value of -keyout as it is."""
    real = shutil.which("openssl")
    program = tmp_path / "openssl"
    script = f'for word; do shift; [ "$word" = - ] && word=./-; set -- "$@" "$word"; done; exec {real} "$@"'
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    server_context()
    assert list(tmp_path.iterdir()) == [program]


def test_an_openssl_failure_is_reported_with_its_output(tmp_path, monkeypatch):
    program = tmp_path / "openssl"
    program.write_text("#!/bin/sh\necho unknown curve >&2; exit 1\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Unfit, match=r"failed to make a certificate: unknown curve$"):
        server_context()
