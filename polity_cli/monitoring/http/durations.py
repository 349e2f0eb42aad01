"""Collects the data for the histogram `polity_operation_duration_seconds`."""

import threading
from bisect import bisect_left
from collections import defaultdict
from itertools import accumulate

from polity_cli.core.consensus.operation import Purpose, Verdict

_BOUNDS_S = (0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0)


class Durations:
    """Counts the operations of this node by outcome and duration. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counts: dict[tuple[str, str], list[int]] = defaultdict(lambda: [0] * (len(_BOUNDS_S) + 1))
        self._sums: dict[tuple[str, str], float] = defaultdict(float)

    def add(self, purpose: Purpose, verdict: Verdict, seconds: float) -> None:
        labels = purpose.value, verdict.value
        with self._lock:
            self._counts[labels][bisect_left(_BOUNDS_S, seconds)] += 1
            self._sums[labels] += seconds

    def histograms(self) -> list[tuple[tuple[str, str], list[tuple[str, int]], float]]:
        """Return the labels, the cumulative buckets and the sum, for each pair of operation and outcome."""
        bounds = [*map(str, _BOUNDS_S), "+Inf"]
        with self._lock:
            return [
                (labels, list(zip(bounds, accumulate(counts), strict=True)), self._sums[labels])
                for labels, counts in self._counts.items()
            ]
