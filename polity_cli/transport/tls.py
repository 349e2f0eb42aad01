"""TLS for the direct connections between agents.

No authority signs the certificate of an agent, and it names no host: others know it by its fingerprint.
"""

import ctypes
import os
import ssl
import subprocess
from base64 import urlsafe_b64encode
from hashlib import sha256

from polity_cli.errors import Unfit

SECRET_BYTES = 16
_OPENSSL = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:{} -nodes -days 36500 -subj /CN=polity"
_CURVE = "prime256v1"
_MFD_CLOEXEC = 1


def client_context() -> ssl.SSLContext:
    """A context that accepts any certificate: the caller compares the fingerprint."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def server_context() -> tuple[ssl.SSLContext, str]:
    """A context with a new certificate, and the fingerprint of that. Raises Unfit without `openssl`."""
    command = _OPENSSL.format(_CURVE).split()
    try:
        made = subprocess.run(
            [*command, "-keyout", "-"], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True
        ).stdout
    except FileNotFoundError as error:
        raise Unfit("the program `openssl` is missing", hint="install the package openssl") from error
    except subprocess.CalledProcessError as error:
        raise Unfit(f"`openssl` failed to make a certificate: {error.stderr.strip()}") from error
    context = _context(ssl.PROTOCOL_TLS_SERVER)
    # The key never reaches a disk. Some builds of Python, like conda's, lack `os.memfd_create`.
    fd = ctypes.CDLL(None, use_errno=True).memfd_create(b"certificate", _MFD_CLOEXEC)
    if fd < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    try:
        os.write(fd, made.encode())
        context.load_cert_chain(f"/proc/self/fd/{fd}")
    finally:
        os.close(fd)
    certificate = made[made.index("-----BEGIN CERTIFICATE") :]
    return context, fingerprint(ssl.PEM_cert_to_DER_cert(certificate))


def fingerprint(certificate: bytes) -> str:
    return as_text(sha256(certificate).digest()[:SECRET_BYTES])


def as_text(secret: bytes) -> str:
    return urlsafe_b64encode(secret).decode().rstrip("=")


def _context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_ecdh_curve(_CURVE)  # with OpenSSL's own list of curves a connection takes 17 ms instead of 3
    return context
