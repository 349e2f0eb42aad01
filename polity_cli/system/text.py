"""The text of files, as people save them on Linux, Macs and Windows."""

RICH_TEXT = "it is Rich Text, not plain text"


def decoded(data: bytes) -> str:
    """Return the content of a file in UTF-8 or UTF-16, without byte-order mark, with the line ends of Linux.

    Raises UnicodeDecodeError, also for Rich Text, which editors on Macs save.
    """
    if data.startswith(b"{\\rtf"):
        raise UnicodeDecodeError("utf-8", data, 0, 5, RICH_TEXT)
    is_utf16 = data.startswith((b"\xff\xfe", b"\xfe\xff"))
    return data.decode("utf-16" if is_utf16 else "utf-8-sig").replace("\r\n", "\n").replace("\r", "\n")
