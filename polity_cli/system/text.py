"""Decodes text files that were saved on Linux, macOS or Windows."""

RICH_TEXT = "it is Rich Text, not plain text"


def decoded(data: bytes) -> str:
    """Decode UTF-8 or UTF-16, drop the byte-order mark, and convert all line endings to line feeds.

    Raises UnicodeDecodeError, also for Rich Text, which editors on Macs save.
    """
    if data.startswith(b"{\\rtf"):
        raise UnicodeDecodeError("utf-8", data, 0, 5, RICH_TEXT)
    is_utf16 = data.startswith((b"\xff\xfe", b"\xfe\xff"))
    return data.decode("utf-16" if is_utf16 else "utf-8-sig").replace("\r\n", "\n").replace("\r", "\n")
