"""Reads the file and the drop-ins of a unit, see systemd.syntax(7)."""

from collections.abc import Sequence


class Settings:
    """Sections are ignored, because no key that the model reads is in two of them."""

    def __init__(self, texts: Sequence[str]) -> None:
        self.text = "\n".join(texts)
        self._values: dict[str, list[str]] = {}
        for line in self.text.replace("\\\n", " ").splitlines():
            key, equals, value = line.strip().partition("=")
            if not equals or key.startswith(("#", ";")):
                continue
            if value:
                self._values.setdefault(key, []).append(value)
            else:
                self._values.pop(key, None)

    def all(self, key: str) -> list[str]:
        return self._values.get(key, [])

    def words(self, key: str) -> list[str]:
        return " ".join(self.all(key)).split()

    def last(self, key: str, default: str = "") -> str:
        values = self.all(key)
        return values[-1] if values else default

    def seconds(self, key: str, default_s: float) -> float:
        """Return a duration that is written as seconds or as "infinity"."""
        return float(self.last(key).removesuffix("s") or default_s)
