"""Builds the Debian package's own Python, with a wheel and its dependencies.

Usage: PYTHON -I bundle.py WHEEL FOLDER, where PYTHON is conda-forge's build, which is the one that is copied.
Unlike most builds, it runs in any directory and on any distribution.
"""

import re
import shutil
import ssl
import subprocess
import sys
import sysconfig
from importlib.metadata import distributions
from pathlib import Path

BUILDER = Path(sysconfig.get_config_var("LIBDIR")).parent
"""The prefix that conda has written into the files. `sys.prefix` may be a link to it."""
STDLIB = Path(sysconfig.get_path("stdlib")).relative_to(sys.base_prefix)
INSTALLED = "/usr/lib/polity/dist"
DEBIAN_LIBRARIES = f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}"
OPENSSL = ("libssl.so.3", "libcrypto.so.3")
"""Debian 12's OpenSSL is too old for this Python. All other C libraries are Debian's."""
LEFT_OUT = (
    # What only developers need
    *("__pycache__", "site-packages", "test", "_test*", "_ctypes_test*", "_xx*", "xx*", "config-3*"),
    *("ensurepip", "venv", "idlelib", "turtle*", "pydoc_data", "profiling", "*.json", "*.orig"),
    # Modules that polity does not use, and that need more C libraries. decimal has a fallback in Python.
    *("tkinter", "_tkinter*", "curses", "_curses*", "readline*", "_remote_debugging*", "_uuid*"),
    *("_bz2*", "_lzma*", "_zstd*", "pyexpat*", "_elementtree*", "_decimal*"),
)


def copy_python(folder: Path) -> None:
    shutil.copytree(BUILDER / STDLIB, folder / STDLIB, ignore=shutil.ignore_patterns(*LEFT_OUT))
    (folder / "bin").mkdir()
    shutil.copy(sys.executable, folder / "bin/python")
    for name in OPENSSL:
        shutil.copy(BUILDER / "lib" / name, folder / "lib")


def install(wheel: str, libraries: Path) -> None:
    """Install polity and the latest releases of its dependencies."""
    # A library that is compiled here would be linked to this machine's files.
    pip = [sys.executable, "-I", "-m", "pip", "install", "--quiet", "--only-binary=:all:", "--no-compile"]
    subprocess.run([*pip, "--root-user-action=ignore", "--target", libraries, wheel], check=True)
    shutil.rmtree(libraries / "bin")
    for record in (*libraries.glob("*.dist-info/RECORD"), *libraries.glob("*.dist-info/direct_url.json")):
        record.unlink()
    certificates = libraries / "certifi/cacert.pem"
    certificates.unlink()
    certificates.symlink_to("/etc/ssl/certs/ca-certificates.crt")


def replace_paths(binary: Path, paths: dict[str, str]) -> None:
    """Replace directories in the C strings of a binary, trying `paths` in order.

    conda reserves 255 bytes for its prefix, and fills the rest with NULs, so a string has room to grow.
    """

    def replace(found: re.Match[bytes]) -> bytes:
        text = found[0].rstrip(b"\0")
        for old, new in paths.items():
            text = text.replace(old.encode(), new.encode())
        if len(text) >= len(found[0]):
            sys.exit(f"polity: {binary.name} has no room for the path {text.decode()}")
        return text.ljust(len(found[0]), b"\0")

    content, count = re.subn(re.escape(bytes(BUILDER)) + rb"[^\0]*\0+", replace, binary.read_bytes())
    if not count:
        sys.exit(f"polity: {binary.name} was not installed for {BUILDER}; create a new conda environment")
    binary.write_bytes(content)


def relocate(folder: Path) -> None:
    """Remove the builder's paths. On a node, an ordinary user may own them, and could make root run code."""
    openssl_paths = {
        f"{BUILDER}/ssl": "/usr/lib/ssl",
        f"{BUILDER}/lib": DEBIAN_LIBRARIES,  # Debian's openssl.cnf can activate Debian's providers
        str(BUILDER): "/usr",
    }
    replace_paths(folder / "lib/libcrypto.so.3", openssl_paths)
    replace_paths(folder / "bin/python", {str(BUILDER): INSTALLED})
    for variables in (folder / STDLIB).glob("_sysconfigdata*.py"):  # they include the time zone path
        variables.write_text(variables.read_text().replace(str(BUILDER), "/usr"))


def disable_pythonexecutable(python: Path) -> None:
    """Rename the one variable that Python obeys even with -I. It selects another installation's modules."""
    python.write_bytes(python.read_bytes().replace(b"PYTHONEXECUTABLE", b"UNUSEDEXECUTABLE"))


def print_versions(libraries: Path) -> None:
    print("Python", sys.version.split()[0])
    print(*ssl.OPENSSL_VERSION.split()[:2])
    for name, version in sorted((it.name, it.version) for it in distributions(path=[str(libraries)])):
        print(name, version)


def main() -> None:
    wheel, folder = sys.argv[1], Path(sys.argv[2])
    libraries = folder / STDLIB / "site-packages"
    copy_python(folder)
    install(wheel, libraries)
    binaries = [folder / "bin/python", *folder.rglob("*.so"), *folder.rglob("*.so.*")]
    subprocess.run(["strip", "--strip-unneeded", "--remove-section=.comment", *binaries], check=True)
    relocate(folder)
    disable_pythonexecutable(folder / "bin/python")
    print_versions(libraries)


if __name__ == "__main__":
    main()
