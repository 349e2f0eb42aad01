"""Small numbers in place of large values, so that states are tuples of integers."""

from collections.abc import Hashable


class Interner[T: Hashable]:
    """Gives equal values the same number; `items[number]` is the value."""

    def __init__(self) -> None:
        self.items: list[T] = []
        self._numbers: dict[T, int] = {}

    def __call__(self, item: T) -> int:
        number = self._numbers.setdefault(item, len(self.items))
        if number == len(self.items):
            self.items.append(item)
        return number
