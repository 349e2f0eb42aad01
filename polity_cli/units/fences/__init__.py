"""What lets another node start while the holder is silent. Each fence has a file of its name.

To add a fence, write a file with a subclass of `Fencing` (`interface.py`), name it in `wire/fence.py`, and
list it in `registry.py`. `--fence` then accepts it; its help is in `cli/services/options.py`.
"""
