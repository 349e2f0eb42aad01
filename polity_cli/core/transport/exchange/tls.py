"""Sets up TLS for the direct connections between agents.

An agent's certificate is self-signed and names no host. Other agents recognise it by its fingerprint.
"""

import os
import ssl
import subprocess
from asyncio.sslproto import SSLProtocol
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from hashlib import sha256

from polity_cli.errors import Unfit

SECRET_BYTES = 16
_CURVE = "prime256v1"
_MAKE_CERTIFICATE = (
    f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:{_CURVE} -nodes -days 36500 -subj /CN=polity "
    "-keyout /proc/self/fd/1"  # LibreSSL would take "-" as the name of a file
)
_READ_BUFFER_BYTES = 16 << 10
"""The payload of the largest TLS record."""


def shrink_read_buffers() -> None:
    """Replace asyncio's read buffer of 256 KB, which would be most of the memory of each TLS connection.

    asyncio has no option for this, so it affects the whole process. Do not call it in a user's program.
    """
    SSLProtocol.max_size = _READ_BUFFER_BYTES


def client_context() -> ssl.SSLContext:
    """Return a context that accepts any certificate. The caller must compare the fingerprint."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def server_context() -> tuple[ssl.SSLContext, str]:
    """Return a context with a new certificate, and its fingerprint. Raises Unfit if `openssl` fails."""
    try:
        pem = subprocess.run(
            _MAKE_CERTIFICATE.split(), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True
        ).stdout
    except FileNotFoundError as error:
        raise Unfit("the program `openssl` is missing", hint="install the package openssl") from error
    except subprocess.CalledProcessError as error:
        raise Unfit(f"`openssl` failed to make a certificate: {error.stderr.strip()}") from error
    context = _context(ssl.PROTOCOL_TLS_SERVER)
    # `ssl` loads keys only from paths, and the key must never reach a disk. Pipes work in every Python, while
    # some builds, like conda's, lack `os.memfd_create`.
    with _path_to_read(pem) as certificate_path, _path_to_read(pem) as key_path:
        context.load_cert_chain(certificate_path, key_path)
    certificate = pem[pem.index("-----BEGIN CERTIFICATE") :]
    return context, fingerprint(ssl.PEM_cert_to_DER_cert(certificate))


def fingerprint(certificate: bytes) -> str:
    return urlsafe_b64encode(sha256(certificate).digest()[:SECRET_BYTES]).decode().rstrip("=")


@contextmanager
def _path_to_read(text: str) -> Iterator[str]:
    """Yield the path of a pipe from which `text` can be read once. It must fit into the pipe's buffer."""
    reader, writer = os.pipe()
    try:
        with open(writer, "w") as file:
            file.write(text)
        yield f"/proc/self/fd/{reader}"
    finally:
        os.close(reader)


def _context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_ecdh_curve(_CURVE)  # with OpenSSL's default curves a handshake takes 17 ms instead of 3
    return context
