"""Keeps results between runs, so that a run repeats only what concerns changed functions and test files."""

import os
import pickle
from pathlib import Path

FOLDER = Path("build/mutate")


def load(key: str):
    path = FOLDER / key
    return pickle.loads(path.read_bytes()) if path.exists() else None


def save(key: str, value) -> None:
    path = FOLDER / key
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = FOLDER / str(os.getpid())
    temporary.write_bytes(pickle.dumps(value))
    temporary.replace(path)
