"""Implements the fences, which determine when another node may take over from an unreachable holder.

Each fence has a module of the same name. To add one, subclass `Fencing` (`interface.py`), add its name to
`core/wire/fence.py`, and list it in `registry.py`. `--fence` then accepts it. Its help text is in
`cli/services/options.py`.
"""
